//! Upstream registries: addresses, credentials and settings.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use url::Url;

use super::counterpart::CounterpartExceptions;
use super::registry::{GroupId, UpstreamId};
use super::rule::{OwnedImages, Rules, UpstreamPolicy};
use super::secret::SealedSecret;
use crate::epoch::{Epoch, Revision};
use crate::image::name::{NameError, RepositoryName};
use crate::image::namespace::Namespace;
use crate::limits;
use crate::time::Timestamp;

/// The address of an upstream.
///
/// `https://host[:port][/base]`: the API is then at `/base/v2/`. A path prefix is kept, a trailing `/` and `/v2` are dropped. If
/// `/v2/` stands inside the path, the rest of the path prefixes every repository name, as the proxy projects of Harbor and
/// Artifactory require: `https://host/v2/project`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct UpstreamUrl {
    text: String,
    url: Url,
    repository_prefix: Option<RepositoryName>,
}

/// Why a text is not a valid upstream address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UpstreamUrlError {
    /// Longer than [`limits::UPSTREAM_URL_MAX`].
    #[error("must have at most {} characters", limits::UPSTREAM_URL_MAX)]
    Long,
    /// Not an absolute URL.
    #[error("not a URL: {0}")]
    Syntax(String),
    /// The scheme is neither http nor https.
    #[error("the scheme is `{0}`, expected http or https")]
    Scheme(String),
    /// The URL contains a user name, password, query or fragment.
    #[error("must not contain credentials, a query or a fragment")]
    Extra,
    /// The path after `/v2/` is not a repository name.
    #[error("invalid path after /v2/: {0}")]
    Prefix(NameError),
}

impl UpstreamUrl {
    /// The normalised text: without the trailing `/` and `/v2`.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Scheme, host and port.
    pub fn origin(&self) -> Origin {
        Origin::of(&self.url)
    }

    /// The registry at this address: the origin, and the path before `/v2`.
    pub fn base(&self) -> Base {
        Base(format!("{}{}", self.origin().as_str(), self.url.path().trim_end_matches('/')))
    }

    /// The part of the registry that this address covers: [`Self::base`], with the repository prefix if there is one.
    fn covered(&self) -> Base {
        let base = self.base();
        match &self.repository_prefix {
            Some(prefix) => Base(format!("{}/v2/{prefix}", base.as_str())),
            None => base,
        }
    }

    /// Whether a URL is at the origin of this one.
    pub fn is_origin_of(&self, url: &Url) -> bool {
        Origin::of(url) == self.origin()
    }

    /// Whether both are the same address, even if written differently.
    pub fn is_same_address(&self, other: &Self) -> bool {
        self.url == other.url && self.repository_prefix == other.repository_prefix
    }

    /// The URL of an API path, such as `library/alpine/manifests/3.20`, or the empty path for the base.
    pub fn api(&self, path: &str) -> Url {
        let mut url = self.url.clone();
        let base = url.path().trim_end_matches('/').to_owned();
        url.set_path(&format!("{base}/v2/{path}"));
        url
    }

    /// The repository name at the upstream for the name that a client requested.
    pub fn repository(&self, name: &RepositoryName) -> Result<RepositoryName, NameError> {
        match &self.repository_prefix {
            Some(prefix) => name.with_prefix(prefix),
            None => Ok(name.clone()),
        }
    }

    /// The host, with the port unless it is the scheme's default: the registry part of image references. `None` for an address
    /// with a path, because names below it are not names of the host.
    pub fn registry_host(&self) -> Option<String> {
        let host = self.url.host_str().filter(|_| self.repository_prefix.is_none() && self.url.path() == "/")?;
        Some(self.url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}")))
    }

    /// The same as a namespace.
    pub fn namespace(&self) -> Option<Namespace> {
        self.registry_host()?.parse().ok()
    }

    /// Whether this is Docker Hub, whose official images live under `library/`.
    pub fn is_docker_hub(&self) -> bool {
        self.url.host_str() == Some(DOCKER_HUB_REGISTRY)
    }
}

/// The host of Docker Hub's registry API.
const DOCKER_HUB_REGISTRY: &str = "registry-1.docker.io";

impl FromStr for UpstreamUrl {
    type Err = UpstreamUrlError;

    fn from_str(text: &str) -> Result<Self, UpstreamUrlError> {
        if text.len() > limits::UPSTREAM_URL_MAX {
            return Err(UpstreamUrlError::Long);
        }
        let text = without_api_path(text);
        let mut url = Url::parse(text).map_err(|error| UpstreamUrlError::Syntax(error.to_string()))?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(UpstreamUrlError::Scheme(url.scheme().to_owned()));
        }
        // The URL standard corrects these characters silently: the stored and displayed text would differ from the address that
        // is used.
        let would_be_normalised = text.contains(|c: char| c.is_whitespace() || c.is_control() || c == '\\');
        if would_be_normalised || text.split_once("://").is_none_or(|(_, rest)| rest.starts_with('/')) {
            return Err(UpstreamUrlError::Syntax("expected scheme://host".to_owned()));
        }
        let has_credentials = !url.username().is_empty() || url.password().is_some();
        if has_credentials || url.query().is_some() || url.fragment().is_some() {
            return Err(UpstreamUrlError::Extra);
        }
        // Users write docker.io, as in image names. That host is a web site and redirects.
        if matches!(url.host_str(), Some("docker.io" | "index.docker.io" | "hub.docker.com")) {
            url.set_host(Some(DOCKER_HUB_REGISTRY)).map_err(|error| UpstreamUrlError::Syntax(error.to_string()))?;
        }
        let path = url.path().to_owned();
        let repository_prefix = match path.split_once("/v2/") {
            Some((base, prefix)) => {
                url.set_path(base);
                Some(prefix.parse().map_err(UpstreamUrlError::Prefix)?)
            }
            None => None,
        };
        Ok(Self { text: text.to_owned(), url, repository_prefix })
    }
}

/// Removes every `/` and `/v2` at the end of the path. All of them, because the result is stored and parsed again, and must not
/// change then.
fn without_api_path(text: &str) -> &str {
    let Some(host) = text.find("://").map(|at| at + 3) else { return text };
    let path = text[host..].find('/').map_or(text.len(), |at| host + at);
    let mut end = text.len();
    while let Some(shortened) = text[path..end].strip_suffix('/').or_else(|| text[path..end].strip_suffix("/v2")) {
        end = path + shortened.len();
    }
    &text[..end]
}

impl fmt::Display for UpstreamUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for UpstreamUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, f)
    }
}

/// Scheme, host and port (RFC 6454). `Authorization` headers are never sent to another origin.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin(String);

impl Origin {
    pub fn of(url: &Url) -> Self {
        let port = url.port_or_known_default().unwrap_or_default();
        Self(format!("{}://{}:{port}", url.scheme(), url.host_str().unwrap_or_default()))
    }

    /// `scheme://host:port`.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// A registry: scheme, host and port, and the path before `/v2`, if any. One host may serve several tenants by path, so an answer
/// from one path does not apply to another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Base(String);

impl Base {
    /// `scheme://host:port`, or `scheme://host:port/path`.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// A base as stored by [`Base::as_str`].
    pub fn from_stored(text: String) -> Self {
        Self(text)
    }
}

/// Distinguishes credentials without containing them: a keyed hash of user name and password, zero for anonymous access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct CredentialId(pub [u8; 16]);

/// An account at a registry, or at a part of one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SourceId {
    pub base: Base,
    /// The account used there.
    pub credential: CredentialId,
}

/// Credentials of an upstream, as stored in the metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    /// Shown in the management API.
    pub username: String,
    /// Only gateways can decrypt it.
    pub password: SealedSecret,
    /// Identity of the user name and password.
    pub id: CredentialId,
    /// The identities under former secret keys that are being replaced, so that content stored under them is recognised.
    pub former_ids: Vec<CredentialId>,
    /// Set by the state machine if the password replaced another one of the same user, whose cache entries stay.
    pub rotation: Option<Rotation>,
}

/// When a password was replaced. The earlier one may have had more access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rotation {
    /// Tags that were checked before this time are checked again.
    pub at: Timestamp,
    /// Content that was recorded before this revision is not shared. A time cannot decide that, because a clock may be set back.
    pub revision: Revision,
}

impl Credentials {
    /// Whether both have the same user name and password, under any of their secret keys.
    pub fn is_same_pair(&self, other: &Self) -> bool {
        let ids =
            |credentials: &Self| credentials.former_ids.iter().copied().chain([credentials.id]).collect::<Vec<_>>();
        let other_ids = ids(other);
        ids(self).iter().any(|id| other_ids.contains(id))
    }
}

/// What happens to a cached tag when its upstream answers 404.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnNotFound {
    /// The cached copy is served for 24 h, with an event, so that a deleted image does not break a whole fleet at once.
    #[default]
    Stale,
    /// The cached copy is no longer served.
    Gone,
}

/// How an upstream lookup proceeds when this upstream fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnError {
    /// The pull fails, because an upstream with a lower priority could serve another image of the same name.
    #[default]
    Stop,
    /// The lookup continues with the next upstream.
    Next,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upstream {
    pub id: UpstreamId,
    /// The group it belongs to.
    pub group: GroupId,
    /// Its configurable settings.
    pub settings: UpstreamSettings,
    /// Raised by a purge and by a change of URL or user name. Everything recorded under an earlier epoch is invalidated.
    pub epoch: Epoch,
    /// When it was created.
    pub created_at: Timestamp,
    /// When its settings last changed.
    pub updated_at: Timestamp,
}

impl Upstream {
    /// The registry and credentials that it is fetched with.
    pub fn source(&self) -> SourceId {
        self.settings.source()
    }

    /// The upstream as the registries of a group use it. Other groups get only approved settings.
    #[must_use]
    pub fn used_by(&self, group: GroupId) -> Self {
        let mut upstream = self.clone();
        upstream.settings.stands_for.take_if(|_| group != self.group && !self.settings.approved.stands_for);
        upstream.settings.hardened = self.is_hardened_for(group);
        upstream
    }

    /// Whether its images count as hardened in the reports of a group.
    pub fn is_hardened_for(&self, group: GroupId) -> bool {
        self.settings.hardened && (group == self.group || self.settings.approved.hardened)
    }
}

/// The settings that an admin has made for the upstream's address. They draw requests for the images of other upstreams, so they
/// apply in other groups only then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ApprovedSettings {
    pub stands_for: bool,
    pub hardened: bool,
}

/// The configurable settings of an upstream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpstreamSettings {
    pub url: UpstreamUrl,
    /// Its display name.
    pub name: String,
    /// Free text.
    pub description: Option<String>,
    /// Credentials; `None` for anonymous access.
    pub credentials: Option<Credentials>,
    /// A host outside its domain that gets the credentials if the registry names it as its token endpoint.
    pub token_host: Option<Namespace>,
    /// How long a tag is fresh; zero means forever.
    pub validity: Duration,
    /// How long after its validity a tag is served while the upstream fails.
    pub stale_if_error: Duration,
    /// What happens to a cached tag when the upstream answers 404.
    pub on_not_found: OnNotFound,
    /// How an upstream lookup proceeds when the upstream fails.
    pub on_error: OnError,
    /// Which images may be pulled through it.
    pub rules: Rules,
    /// Images for which only this upstream is asked. If there are any, it is asked for no others.
    pub owns: OwnedImages,
    /// Certificate authorities (PEM) that are trusted for this upstream, besides those of the gateway.
    pub ca: Option<Arc<str>>,
    /// The registry that it is a mirror of.
    pub stands_for: Option<Namespace>,
    pub approved: ApprovedSettings,
    /// Whether its images count as hardened in reports. Pulls do not depend on it.
    pub hardened: bool,
    /// Which of its images replace others, where names and tags do not show it.
    pub counterparts: CounterpartExceptions,
}

impl UpstreamSettings {
    /// The registries whose images it has: the one that it stands for, its name if that is a host, and its address.
    pub fn namespaces(&self) -> impl Iterator<Item = Namespace> {
        [self.stands_for.clone(), Namespace::host(&self.name).ok(), self.url.namespace()].into_iter().flatten()
    }

    /// Whether it has the images of this registry.
    pub fn serves(&self, namespace: &Namespace) -> bool {
        self.namespaces().any(|own| own.is_same_registry(namespace))
    }

    /// Whether it is Docker Hub or a mirror of it.
    pub fn is_docker_hub(&self) -> bool {
        self.namespaces().any(|own| own.is_docker_hub())
    }

    /// Whether a registry with these upstreams serves Docker Hub to clients that use its prefix, without saying so: it has a
    /// single upstream, which stands for no other registry.
    pub fn implies_hub<'a>(mut upstreams: impl ExactSizeIterator<Item = &'a Self>) -> bool {
        upstreams.len() == 1 && upstreams.all(|only| only.stands_for.is_none())
    }

    /// Its rules and owned names, ready to be evaluated. Pulls use the one in the configuration snapshot.
    pub fn policy(&self) -> UpstreamPolicy {
        UpstreamPolicy::new(&self.rules, &self.owns, &self.namespaces().collect::<Vec<_>>())
    }

    /// The same in the registries of other groups. There, neither the name nor a `stands_for` without approval changes what an owned name
    /// means: with the name `tools.example`, the pattern `tools.example/**` would own every image.
    pub fn shared_policy(&self) -> UpstreamPolicy {
        let stands_for = self.stands_for.clone().filter(|_| self.approved.stands_for);
        self.policy().with_owned_names_at(&stands_for.into_iter().chain(self.url.namespace()).collect::<Vec<_>>())
    }

    /// The registry and credentials that the upstream is fetched with.
    pub fn source(&self) -> SourceId {
        let credential = self.credentials.as_ref().map(|credentials| credentials.id).unwrap_or_default();
        SourceId { base: self.url.base(), credential }
    }

    /// The source of downloaded bytes: upstreams share running downloads only if this is equal. Unlike [`Self::source`], it
    /// contains the repository prefix, because another tenant of the registry may control what is below another prefix.
    pub fn content_source(&self) -> SourceId {
        SourceId { base: self.url.covered(), ..self.source() }
    }

    /// When the password replaced another one of the same user, if it did.
    pub fn rotation(&self) -> Option<Rotation> {
        self.credentials.as_ref()?.rotation
    }

    /// Whether something that the upstream delivered at this revision came with an earlier password.
    pub fn was_rotated_after(&self, revision: Revision) -> bool {
        self.rotation().is_some_and(|rotation| rotation.revision > revision)
    }

    /// Notes in the credentials whether they are those of `before` with another password.
    pub fn note_rotation(&mut self, before: &Self, now: Rotation) {
        if let (Some(new), Some(old)) = (&mut self.credentials, &before.credentials) {
            let clamped = |rotation: Rotation| Rotation { at: rotation.at.min(now.at), ..rotation };
            let rotation = if new.is_same_pair(old) { old.rotation.map(clamped) } else { Some(now) };
            new.rotation = rotation.filter(|_| new.username == old.username && self.url == before.url);
        }
    }

    /// Whether both use the same account, or both are anonymous.
    pub fn is_same_account(&self, other: &Self) -> bool {
        match (&self.credentials, &other.credentials) {
            (Some(one), Some(other)) => one.is_same_pair(other),
            (None, None) => true,
            _ => false,
        }
    }

    /// Whether both have the same address and account, so that one of them is redundant.
    pub fn is_duplicate_of(&self, other: &Self) -> bool {
        self.url.is_same_address(&other.url) && self.is_same_account(other)
    }

    /// An anonymous upstream with default settings.
    pub fn new(name: impl Into<String>, url: UpstreamUrl) -> Self {
        Self {
            url,
            name: name.into(),
            description: None,
            credentials: None,
            token_host: None,
            validity: limits::TAG_VALIDITY_DEFAULT,
            stale_if_error: limits::STALE_IF_ERROR_DEFAULT,
            on_not_found: OnNotFound::default(),
            on_error: OnError::default(),
            rules: Rules::default(),
            owns: OwnedImages::default(),
            ca: None,
            stands_for: None,
            approved: ApprovedSettings::default(),
            hardened: false,
            counterparts: CounterpartExceptions::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn api(text: &str, path: &str) -> String {
        text.parse::<UpstreamUrl>().unwrap().api(path).to_string()
    }

    #[test]
    fn trailing_slashes_and_v2_are_removed_and_a_path_is_kept() {
        for (text, normalised) in [
            ("https://quay.io", "https://quay.io"),
            ("https://quay.io/", "https://quay.io"),
            ("https://quay.io/v2", "https://quay.io"),
            ("https://quay.io/v2/", "https://quay.io"),
            ("https://host/artifactory/docker/v2/", "https://host/artifactory/docker"),
            // Removing one suffix only would leave an address that changes when it is parsed again.
            ("https://host/v2/v2", "https://host"),
            ("https://host//", "https://host"),
            ("http://v2", "http://v2"),
        ] {
            assert_eq!(text.parse::<UpstreamUrl>().unwrap().as_str(), normalised);
        }
        assert_eq!(api("http://127.0.0.1:5000", ""), "http://127.0.0.1:5000/v2/");
        assert_eq!(api("https://host/base", "a/manifests/b"), "https://host/base/v2/a/manifests/b");
        assert_eq!(
            api("https://docker.io", "library/x/tags/list"),
            "https://registry-1.docker.io/v2/library/x/tags/list"
        );
    }

    #[test]
    fn an_upstream_is_not_asked_outside_the_names_that_it_owns() {
        let owns = OwnedImages::parse(&["a.example/team/**"]).unwrap();
        let owner = UpstreamSettings { owns, ..UpstreamSettings::new("a", "https://a.example".parse().unwrap()) };
        let allows = |name: &str| owner.policy().allows(&name.parse().unwrap(), None);
        assert_eq!((allows("team/app"), allows("secret/app")), (true, false));
    }

    #[test]
    fn a_project_behind_v2_prefixes_names() {
        let url: UpstreamUrl = "https://harbor.example/v2/hub-proxy".parse().unwrap();
        let name = "library/alpine".parse().unwrap();
        assert_eq!(url.repository(&name).unwrap().as_str(), "hub-proxy/library/alpine");
        assert_eq!(url.api("").as_str(), "https://harbor.example/v2/");
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for text in [
            "",
            "quay.io",
            "ftp://host",
            "https://",
            "https://u:p@host",
            "https://host?x",
            "https://host#x",
            "https://host/v2/Bad",
            // The URL standard reads all of these as https://host/v2.
            "https:host/v2",
            "https:///host/v2",
            "https://host\\v2",
            "https://ho\nst/v2",
            " https://host/v2",
            "https://host/v2 ",
        ] {
            assert!(text.parse::<UpstreamUrl>().is_err(), "{text}");
        }
    }

    /// Addresses as users write them, with typical mistakes at the ends and inside.
    fn nearly_an_address() -> impl Strategy<Value = String> {
        let scheme = prop_oneof![8 => "https?", 1 => "HTTPS", 1 => "(ftp|file|)"];
        let host = prop_oneof![
            6 => "[a-z]{1,4}\\.example|v2|docker\\.io|127\\.0\\.0\\.1|\\[::1\\]|Host",
            1 => "[a-zé@:?#%. \t\n-]{0,6}"
        ];
        let rest = prop_oneof![
            8 => "(:[0-9]{1,5})?(/(v2|base|Bad|a\\.b|v2x|xv2)){0,4}/{0,2}",
            1 => "[/v2.%\\\\ \n?#@]{0,8}"
        ];
        (scheme, "(://|://|://|:|:/)", host, rest)
            .prop_map(|(scheme, colon, host, rest)| scheme + &colon + &host + &rest)
    }

    proptest! {
        /// An address is stored as text and parsed again. The result must be the same address.
        #[test]
        fn a_stored_address_parses_to_the_same_address(text in prop_oneof![9 => nearly_an_address(), 1 => "\\PC{0,40}".boxed()]) {
            let Ok(url) = text.parse::<UpstreamUrl>() else { return Ok(()) };
            let again: UpstreamUrl = url.as_str().parse().expect("a normalised address is valid");
            prop_assert_eq!(&url, &again);
            prop_assert!(!url.as_str().chars().any(|c| c.is_control() || c.is_whitespace()), "{:?}", url);
            let api = url.api("a/manifests/b");
            prop_assert!(api.username().is_empty() && api.password().is_none() && api.query().is_none());
            prop_assert!(api.path().ends_with("/v2/a/manifests/b"), "{}", api);
            // Every API path stays at the origin that the credentials are for.
            prop_assert_eq!(Origin::of(&api), url.origin());
        }

        /// An address without a host or with credentials is rejected, and repository names stay valid.
        #[test]
        fn a_repository_with_the_prefix_of_an_address_is_a_name(text in nearly_an_address(), name in "[a-z]{1,3}(/[a-z]{1,3})?") {
            let Ok(url) = text.parse::<UpstreamUrl>() else { return Ok(()) };
            let name: RepositoryName = name.parse().expect("a name");
            if let Ok(prefixed) = url.repository(&name) {
                prop_assert!(prefixed.as_str().ends_with(name.as_str()));
                prop_assert_eq!(prefixed.as_str().parse::<RepositoryName>(), Ok(prefixed));
            }
        }
    }

    #[test]
    fn duplicates_have_the_same_address_and_account() {
        let settings = |url: &str, id: Option<u8>| UpstreamSettings {
            credentials: id.map(|id| Credentials {
                username: "u".to_owned(),
                password: SealedSecret { key_id: [id; 8], nonce: [id; 12], ciphertext: vec![id] },
                id: CredentialId([id; 16]),
                former_ids: vec![],
                rotation: None,
            }),
            ..UpstreamSettings::new("name", url.parse().unwrap())
        };
        let one = settings("https://docker.io", Some(1));
        assert!(one.is_duplicate_of(&settings("https://registry-1.docker.io:443/", Some(1))));
        assert!(!one.is_duplicate_of(&settings("https://docker.io", Some(2))));
        assert!(!one.is_duplicate_of(&settings("https://docker.io", None)));
        assert!(!one.is_duplicate_of(&settings("http://docker.io", Some(1))));
        assert!(!one.is_duplicate_of(&settings("https://docker.io/v2/library", Some(1))));
        assert!(!one.is_duplicate_of(&settings("https://docker.io/base", Some(1))));
    }

    #[test]
    fn default_port_and_explicit_port_are_one_origin() {
        let origin = |text: &str| text.parse::<UpstreamUrl>().unwrap().origin();
        assert_eq!(origin("https://host"), origin("https://HOST:443/x"));
        assert_ne!(origin("https://host"), origin("http://host"));
    }

    #[test]
    fn different_paths_of_one_host_are_different_registries() {
        let base = |text: &str| text.parse::<UpstreamUrl>().unwrap().base();
        assert_eq!(base("https://host").as_str(), "https://host:443");
        assert_eq!(base("https://host/a/"), base("https://HOST:443/a"));
        assert_ne!(base("https://host/a"), base("https://host/b"));
        // Below `/v2`, the path is part of the repository name, not of the registry.
        assert_eq!(base("https://host/v2/a"), base("https://host"));
    }
}
