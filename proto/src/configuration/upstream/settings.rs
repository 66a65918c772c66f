//! An upstream, its settings, and their defaults.

use std::sync::Arc;
use std::time::Duration;

use super::account_identity::{Credentials, SourceId};
use super::password_source::{Auth, AuthMethod};
use super::url::{RegistryBaseUrl, UpstreamUrl};
use crate::configuration::counterpart::CounterpartExceptions;
use crate::configuration::registry::{GroupId, UpstreamId};
use crate::configuration::rule::{OwnedImages, Rules, UpstreamPolicy};
use crate::epoch::Epoch;
use crate::image::full_name::FullName;
use crate::image::name::{RepositoryName, Tag};
use crate::image::namespace::{HUB, Namespace};
use crate::limits;
use crate::time::Timestamp;

/// The default for how long an expired tag is still served while its upstream fails: 100 years, which is no limit.
/// Kubernetes may need an image again months after it last pulled it.
pub const STALE_IF_ERROR_DEFAULT: Duration = Duration::from_hours(36_525 * 24);

/// What happens to a cached tag when its upstream answers 404.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnNotFound {
    /// The cached copy is served for 24 more hours, so that an image deleted upstream does not break all its users at
    /// once.
    #[default]
    Stale,
    /// Clients get 404 too. The cached copy is kept for an outage, in case the 404 was its first sign.
    Gone,
}

/// What happens to a pull when this upstream fails: the pull fails, or the next upstream is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnError {
    /// The pull fails, because an upstream with a lower priority could serve another image of the same name.
    #[default]
    Stop,
    /// The next upstream of the virtual registry is asked.
    Next,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upstream {
    pub id: UpstreamId,
    /// The group that the upstream belongs to.
    pub group: GroupId,
    /// The configurable settings of the upstream.
    pub settings: UpstreamSettings,
    /// The generation of the upstream's cache. Purging the cache, or changing the URL or user name, raises it. That
    /// invalidates everything that was cached in an earlier generation.
    pub epoch: Epoch,
    /// When the upstream was created.
    pub created_at: Timestamp,
    /// When the upstream's settings last changed.
    pub updated_at: Timestamp,
}

impl Upstream {
    /// An upstream that has no ID yet.
    pub fn unsaved(group: GroupId, settings: UpstreamSettings) -> Self {
        let never = Timestamp(0);
        Self { id: UpstreamId(0), group, settings, epoch: Epoch(0), created_at: never, updated_at: never }
    }

    /// The registry address and the credentials that this upstream downloads with.
    pub fn source(&self) -> SourceId {
        self.settings.source()
    }

    /// Returns a copy of the upstream with the settings that apply to pulls by `group` (a tenant). If another group
    /// owns the upstream, the copy has `stands_for` and `hardened` cleared, unless an admin has approved these
    /// settings.
    #[must_use]
    pub fn used_by(&self, group: GroupId) -> Self {
        let mut upstream = self.clone();
        upstream.settings.stands_for = self.naming_for(group).stands_for;
        upstream.settings.hardened = self.is_hardened_for(group);
        upstream
    }

    /// The settings from which the hosts of this upstream follow for `group`. The name counts only in the owning group,
    /// which could otherwise move the images out of another group's rules by renaming the upstream.
    pub fn naming_for(&self, group: GroupId) -> UpstreamSettings {
        let name = if group == self.group { &self.settings.name } else { "" };
        let is_approved = group == self.group || self.settings.approved.stands_for;
        let stands_for = if is_approved { self.settings.stands_for.clone() } else { None };
        UpstreamSettings { stands_for, ..UpstreamSettings::new(name, self.settings.url.clone()) }
    }

    /// The start of the full names of this upstream's repositories for `group`, such as `docker.io`.
    pub fn host_for(&self, group: GroupId) -> String {
        self.naming_for(group).host()
    }

    /// The full name of one of this upstream's repositories for `group`, such as `docker.io/library/python`.
    pub fn full_name(&self, group: GroupId, repository: &RepositoryName) -> FullName {
        FullName::new(&self.host_for(group), repository)
    }

    /// The hosts under which the company's rules judge the upstream's images in another group. The first is the one that
    /// no maintainer of that group can choose. The others can only add restrictions.
    pub fn hosts_for_company(&self, group: GroupId) -> Vec<String> {
        let (own, address) = (self.host_for(group), self.settings.url.normalised_host());
        let mut hosts = match self.group {
            GroupId::COMPANY => vec![own],
            _ if self.has_approved_host() => vec![own, address],
            _ => vec![address, own],
        };
        hosts.push(self.host_for(self.group));
        hosts
    }

    /// Whether an admin has approved the host that the upstream has in its own group, for its current URL.
    pub fn has_approved_host(&self) -> bool {
        self.settings.stated_hosts().next().is_some_and(|host| self.settings.is_approved(&host))
    }

    /// The hosts that the upstream claims without the approval that this needs outside the company.
    pub fn unapproved_hosts(&self) -> Vec<Namespace> {
        if self.group == GroupId::COMPANY { Vec::new() } else { self.settings.unapproved_hosts() }
    }

    /// The address of the upstream and the host that it mirrors, if the company or an admin says that it does. The company's
    /// rules for that host then also apply to any other upstream at this address.
    pub fn known_mirror(&self) -> Option<(String, String)> {
        let (address, host) = (self.settings.url.normalised_host(), self.host_for(self.group));
        (address != host && (self.group == GroupId::COMPANY || self.has_approved_host())).then_some((address, host))
    }

    /// Whether the upstream's images count as hardened in the reports of a group.
    pub fn is_hardened_for(&self, group: GroupId) -> bool {
        self.settings.hardened && (group == self.group || self.settings.approved.hardened)
    }
}

/// Which settings of an upstream an admin has approved, for its current URL.
///
/// An upstream can be shared with other groups (tenants), and `stands_for` and `hardened` could divert their pulls to it.
/// So they apply to other groups only after approval. Outside the company, `stands_for` and a name that is a host could
/// pass any server off as another, so the company's exceptions for that host apply only after approval.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ApprovedSettings {
    pub stands_for: bool,
    pub name: bool,
    pub hardened: bool,
}

/// The configurable settings of an upstream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpstreamSettings {
    pub url: UpstreamUrl,
    /// The display name of the upstream.
    pub name: String,
    /// A free-text description of the upstream.
    pub description: Option<String>,
    /// The stored user name and password.
    pub credentials: Option<Credentials>,
    pub auth: Auth,
    /// A host outside the registry's domain that may receive the credentials, if the registry names it as its token
    /// endpoint.
    pub token_host: Option<Namespace>,
    /// How long a tag is fresh; zero means forever.
    pub ttl: Duration,
    /// How long a stale tag is still served while the upstream fails.
    pub stale_if_error: Duration,
    /// What happens to a cached tag when the upstream answers 404.
    pub on_not_found: OnNotFound,
    /// What happens to a pull when this upstream fails: the pull fails, or the next upstream is asked.
    pub on_error: OnError,
    /// Whether later upstreams are asked for a tag that this one lacks, even if it is the repository's source.
    pub fall_through: bool,
    /// The rules that decide which images may be pulled through the upstream.
    pub rules: Rules,
    /// Patterns of the images that are reserved for this upstream. No other upstream is asked for these images. If the
    /// list is not empty, this upstream serves only these images.
    pub owns: OwnedImages,
    /// Certificate authorities (PEM) that are trusted for this upstream, besides those of the gateway.
    pub ca: Option<Arc<str>>,
    /// The registry that this upstream is a mirror of, such as `docker.io`.
    pub stands_for: Option<Namespace>,
    /// Whether this upstream is asked only if the image name contains its host, as in `ghcr.io/org/app`.
    pub host_only: bool,
    pub approved: ApprovedSettings,
    /// Whether the upstream's images count as hardened in reports. This has no effect on pulls.
    pub hardened: bool,
    /// Names the hardened image of this upstream that can replace a given ordinary image. An entry is needed only if
    /// the replacement cannot be found by the image's name and tag.
    pub counterparts: CounterpartExceptions,
    /// For an automatic upstream: the account whose pull created it, such as `token:ci`.
    pub created_for: Option<String>,
}

impl UpstreamSettings {
    /// Returns how long a cached tag is fresh, and how much longer it is served while the upstream fails.
    ///
    /// Signatures can be added or withdrawn at any time, so they are fresh for a minute at most. Docker asks for a list of
    /// referrers in every pull, which would cost a second round trip if that list expired with the tag. During an outage,
    /// both are served without a time limit, like the image that they describe when that is pulled by digest.
    pub fn lifetime(&self, tag: &Tag) -> (Duration, Duration) {
        if tag.subject().is_none() {
            (self.ttl, self.stale_if_error)
        } else if tag.lists_referrers() || self.ttl.is_zero() {
            (limits::LIST_TTL, Duration::MAX)
        } else {
            (self.ttl.min(limits::LIST_TTL), Duration::MAX)
        }
    }

    /// How long the upstream's "not found" is cached. A pushed image must not stay missing for longer than a moved tag
    /// stays outdated.
    pub fn not_here_ttl(&self) -> Duration {
        if self.ttl.is_zero() { limits::NOT_HERE_TTL } else { self.ttl.min(limits::NOT_HERE_TTL) }
    }

    /// The registry hosts whose images this upstream serves. These are the mirrored registry (`stands_for`), the
    /// upstream's name if it is a host name, and the host of its URL.
    pub fn namespaces(&self) -> impl Iterator<Item = Namespace> + use<> {
        self.stated_hosts().chain(self.url.namespace())
    }

    /// `stands_for`, and the name if it is a host.
    fn stated_hosts(&self) -> impl Iterator<Item = Namespace> + use<> {
        [self.stands_for.clone(), Namespace::host(&self.name).ok()].into_iter().flatten()
    }

    /// Whether `host` is that of the URL. A URL with a path has none: its repository `app` is not the image `host/app`.
    fn is_own_host(&self, host: &Namespace) -> bool {
        let normalised = if host.is_docker_hub() { HUB } else { host.as_str() };
        self.url.namespace().as_ref() == Some(host) || self.url.normalised_host() == normalised
    }

    fn is_approved(&self, host: &Namespace) -> bool {
        let is_host = |stated: &Namespace| stated.is_same_registry(host);
        (self.approved.stands_for && self.stands_for.as_ref().is_some_and(is_host))
            || (self.approved.name && Namespace::host(&self.name).is_ok_and(|name| is_host(&name)))
    }

    /// The hosts that `stands_for` and the name claim, although the URL has another one and no admin has approved them.
    pub fn unapproved_hosts(&self) -> Vec<Namespace> {
        let mut hosts: Vec<_> =
            self.stated_hosts().filter(|host| !self.is_own_host(host) && !self.is_approved(host)).collect();
        hosts.dedup_by(|later, first| later.is_same_registry(first));
        hosts
    }

    /// Records that an admin has approved `stands_for` and the name for the current URL.
    pub fn approve_hosts(&mut self) {
        self.approved.stands_for = self.stands_for.is_some();
        self.approved.name = Namespace::host(&self.name).is_ok();
    }

    /// Whether this upstream serves the images of the registry host `namespace`.
    pub fn serves(&self, namespace: &Namespace) -> bool {
        self.namespaces().any(|own| own.is_same_registry(namespace))
    }

    /// Whether the upstream is Docker Hub or a mirror of Docker Hub.
    pub fn is_docker_hub(&self) -> bool {
        self.namespaces().any(|own| own.is_docker_hub())
    }

    /// Whether the upstream is *public*: it is, or stands for, a well-known registry where anyone can register a name.
    pub fn is_public(&self) -> bool {
        self.namespaces().any(|own| own.is_public())
    }

    /// The start of the full names of this upstream's images: `stands_for`, else the public registry at its address, else
    /// its name if that is a host, else its address with port and path, as in `harbor.example:8443/proxy`.
    pub fn host(&self) -> String {
        let public = self.url.namespace().filter(|host| host.is_public() || host.is_docker_hub());
        let named = Namespace::host(&self.name).ok().map(|name| public.unwrap_or(name));
        match self.stands_for.clone().or(named).or(self.url.namespace()) {
            Some(host) if host.is_docker_hub() => HUB.to_owned(),
            Some(host) => host.to_string(),
            None => {
                let (_scheme, address) = self.url.as_str().split_once("://").unwrap_or_default();
                address.replacen("/v2/", "/", 1).to_lowercase()
            }
        }
    }

    /// Whether this upstream is asked only for image names that contain its host, such as `ghcr.io/org/app`.
    ///
    /// The setting `host_only` is ignored if images are reserved for the upstream (`owns`). A reserved image must come
    /// from this upstream even when a client omits the host.
    pub fn needs_host(&self) -> bool {
        self.host_only && self.owns.patterns().is_empty()
    }

    /// Whether the upstream takes part in the search for every name without a host.
    pub fn is_searched(&self) -> bool {
        !self.host_only && self.owns.patterns().is_empty()
    }

    /// Whether a pull has created the upstream, and no person has changed it since.
    pub fn is_automatic(&self) -> bool {
        self.created_for.is_some()
    }

    /// Whether the upstream uses any credentials, and is not accessed anonymously.
    pub fn has_account(&self) -> bool {
        self.credentials.is_some() || self.auth.method != AuthMethod::Password
    }

    /// Whether the upstream's credentials come from the gateway's machine: from its cloud identity, or from a file.
    pub fn uses_machine(&self) -> bool {
        self.auth.method == AuthMethod::File || self.auth.method.is_cloud() && self.credentials.is_none()
    }

    /// Compiles the upstream's allow and deny rules and its patterns of reserved images (`owns`) into a matcher. This
    /// runs once for each version of the configuration, and not for each pull.
    pub fn policy(&self) -> UpstreamPolicy {
        UpstreamPolicy::new(&self.rules, &self.owns, &self.namespaces().collect::<Vec<_>>())
    }

    /// Like `policy`, but for pulls by groups (tenants) that do not own this upstream.
    ///
    /// In `policy`, a pattern of reserved images (`owns`) may begin with the upstream's name, which is then stripped
    /// like a host. Here, only the host of the URL and an admin-approved `stands_for` host are stripped. Otherwise the
    /// owner could name the upstream `tools.example`, so that `tools.example/**` becomes `**` and reserves every image
    /// of the other group.
    pub fn shared_policy(&self) -> UpstreamPolicy {
        let stands_for = if self.approved.stands_for { self.stands_for.clone() } else { None };
        let namespaces: Vec<_> = stands_for.into_iter().chain(self.url.namespace()).collect();
        self.policy().with_owned_names_at(&namespaces)
    }

    /// The registry address and the credentials that the upstream downloads with.
    pub fn source(&self) -> SourceId {
        let credential = self.credentials.as_ref().map(|credentials| credentials.id).unwrap_or_default();
        SourceId { base: self.url.base(), credential: self.auth.identity(credential) }
    }

    /// Like [`Self::source`], but also includes the repository prefix in the upstream's URL, such as `project` in
    /// `https://host/v2/project`.
    ///
    /// Two upstreams share a running download only if this value is equal. The prefix matters, because each prefix may
    /// belong to a different tenant of the registry.
    pub fn content_source(&self) -> SourceId {
        SourceId { base: self.url.covered(), ..self.source() }
    }

    /// Whether both have the same address and account, so that they can read the same images.
    pub fn has_source_of(&self, other: &Self) -> bool {
        self.url.is_same_address(&other.url) && self.is_same_account(other)
    }

    /// A key that is equal for all upstreams that [have the same source](Self::has_source_of), and for few others.
    pub fn source_key(&self) -> (RegistryBaseUrl, Option<&str>) {
        (self.url.covered(), self.credentials.as_ref().map(|credentials| credentials.username.as_str()))
    }

    /// Whether one of the two is redundant. One that owns other names is not: it gives those names a meaning in one
    /// virtual registry, without changing them in the others.
    pub fn is_duplicate_of(&self, other: &Self) -> bool {
        self.has_source_of(other) && self.owns == other.owns
    }

    /// An anonymous upstream with the settings that the GitLab-compatible API gives it. The other interfaces replace some
    /// of them with their own defaults.
    pub fn new(name: impl Into<String>, url: UpstreamUrl) -> Self {
        Self {
            url,
            name: name.into(),
            description: None,
            credentials: None,
            auth: Auth::default(),
            host_only: false,
            token_host: None,
            ttl: limits::GITLAB_TAG_TTL,
            stale_if_error: STALE_IF_ERROR_DEFAULT,
            on_not_found: OnNotFound::default(),
            on_error: OnError::default(),
            fall_through: false,
            rules: Rules::default(),
            owns: OwnedImages::default(),
            ca: None,
            stands_for: None,
            approved: ApprovedSettings::default(),
            hardened: false,
            counterparts: CounterpartExceptions::default(),
            created_for: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::secret::SealedSecret;
    use crate::configuration::upstream::account_identity::CredentialId;

    #[test]
    fn an_upstream_is_not_asked_outside_the_names_that_it_owns() {
        let owns = OwnedImages::parse(&["a.example/team/**"]).unwrap();
        let owner = UpstreamSettings { owns, ..UpstreamSettings::new("a", "https://a.example".parse().unwrap()) };
        let allows = |name: &str| owner.policy().allows(&name.parse().unwrap(), None);
        assert_eq!((allows("team/app"), allows("secret/app")), (true, false));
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
        let docker_hub = settings("https://docker.io", Some(1));
        assert!(docker_hub.is_duplicate_of(&settings("https://registry-1.docker.io:443/", Some(1))));
        assert!(!docker_hub.is_duplicate_of(&settings("https://docker.io", Some(2))));
        assert!(!docker_hub.is_duplicate_of(&settings("https://docker.io", None)));
        assert!(!docker_hub.is_duplicate_of(&settings("http://docker.io", Some(1))));
        assert!(!docker_hub.is_duplicate_of(&settings("https://docker.io/v2/library", Some(1))));
        assert!(!docker_hub.is_duplicate_of(&settings("https://docker.io/base", Some(1))));
    }

    #[test]
    fn only_a_host_that_the_url_lacks_needs_approval() {
        for (name, url, stands_for, expected) in [
            ("docker.io", "https://registry-1.docker.io", None, &[][..]),
            ("index.docker.io", "https://Docker.IO:443", Some("docker.io"), &[]),
            ("Quay.io", "https://quay.io.", None, &[]),
            ("corp.example:5000", "http://corp.example:5000", None, &[]),
            ("Harbor v2.1", "https://harbor.example/v2/proxy", None, &[]),
            ("docker.io", "https://own.example", Some("index.docker.io"), &["index.docker.io"]),
            ("docker.io", "https://registry-1.docker.io/v2/stranger", None, &["docker.io"]),
            ("corp.example", "https://corp.example:5000", None, &["corp.example"]),
            ("dhi.io", "https://ghcr.io", None, &["dhi.io"]),
            ("dhi.io", "https://own.example", Some("quay.io"), &["quay.io", "dhi.io"]),
        ] {
            let stands_for = stands_for.map(|host| host.parse().unwrap());
            let mut settings = UpstreamSettings { stands_for, ..UpstreamSettings::new(name, url.parse().unwrap()) };
            let hosts: Vec<_> = settings.unapproved_hosts().iter().map(ToString::to_string).collect();
            assert_eq!(hosts, expected, "{name} at {url}");

            settings.approve_hosts();
            assert_eq!(settings.unapproved_hosts(), [], "{name} at {url}");
        }
    }

    #[test]
    fn a_name_with_a_dot_is_the_host_unless_the_address_is_a_public_registry() {
        for (url, host) in [
            ("https://quay.io", "quay.io"),
            ("https://registry-1.docker.io", "docker.io"),
            ("https://proxy.example", "team.mirror"),
        ] {
            assert_eq!(UpstreamSettings::new("team.mirror", url.parse().unwrap()).host(), host, "{url}");
        }
    }
}
