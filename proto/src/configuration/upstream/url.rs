//! Validates and normalises the address of an upstream.

use std::str::FromStr;

use url::Url;

use crate::image::name::{NameError, RepositoryName};
use crate::image::namespace::{HUB, Namespace};
use crate::limits;

/// The address of an upstream registry, in the form `https://host[:port][/base]`. Its API is then at `/base/v2/`. A
/// trailing `/` or `/v2` is removed.
///
/// The address may also continue after `/v2/`, as in `https://host/v2/project`. The repository `alpine` is then
/// requested as `project/alpine`. The proxy projects of Harbor and Artifactory need this form.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct UpstreamUrl {
    text: String,
    url: Url,
    repository_prefix: Option<RepositoryName>,
}

/// Why a text is not a valid upstream address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UpstreamUrlError {
    /// The URL is longer than [`limits::UPSTREAM_URL_MAX`].
    #[error("must have at most {} characters", limits::UPSTREAM_URL_MAX)]
    Long,
    /// Not an absolute URL.
    #[error("must be a URL such as https://registry.example")]
    Syntax,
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
    pub fn base(&self) -> RegistryBaseUrl {
        RegistryBaseUrl(format!("{}{}", self.origin().as_str(), self.url.path().trim_end_matches('/')))
    }

    /// The address including its repository prefix, such as `https://host:443/v2/project`. Without a prefix, this
    /// equals [`Self::base`].
    pub(super) fn covered(&self) -> RegistryBaseUrl {
        let base = self.base();
        match &self.repository_prefix {
            Some(prefix) => RegistryBaseUrl(format!("{}/v2/{prefix}", base.as_str())),
            None => base,
        }
    }

    /// Whether `url` has the same scheme, host and port as this address.
    pub fn is_origin_of(&self, url: &Url) -> bool {
        Origin::of(url) == self.origin()
    }

    /// Whether both are the same address, even if written differently.
    pub fn is_same_address(&self, other: &Self) -> bool {
        self.url == other.url && self.repository_prefix == other.repository_prefix
    }

    /// The URL of a path below the registry's `/v2/`, such as `library/alpine/manifests/3.20`. An empty path gives
    /// `/v2/` itself.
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

    /// The upstream's host as it appears in image references, such as `ghcr.io` or `registry.example:5000`.
    ///
    /// Returns `None` if the address has a path. The upstream's repository `app` is then not the image `host/app`.
    pub fn registry_host(&self) -> Option<String> {
        if self.repository_prefix.is_some() || self.url.path() != "/" {
            return None;
        }

        let host = self.url.host_str()?;
        match self.url.port() {
            Some(port) => Some(format!("{host}:{port}")),
            None => Some(host.to_owned()),
        }
    }

    /// The registry host as it appears in image references, in its validated form. `None` if the address has a path.
    pub fn namespace(&self) -> Option<Namespace> {
        self.registry_host()?.parse().ok()
    }

    /// The start of the full names that this address's images really have: its host in the spelling of rules, and its path.
    /// `https://Index.Docker.IO.:443/v2/library` gives `docker.io/library`.
    pub fn normalised_host(&self) -> String {
        let host = self.url.host_str().unwrap_or_default().trim_end_matches('.');
        let is_hub = Namespace::host(host).is_ok_and(|host| host.is_docker_hub());
        let mut name = if is_hub { HUB } else { host }.to_owned();
        if let Some(port) = self.url.port().filter(|port| ![80, 443].contains(port)) {
            name = format!("{name}:{port}");
        }

        let prefix = self.repository_prefix.as_ref().map(RepositoryName::as_str);
        for part in self.url.path().split('/').chain(prefix).filter(|part| !part.is_empty()) {
            name = format!("{name}/{}", part.to_lowercase());
        }
        name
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
        let mut url = Url::parse(text).map_err(|_| UpstreamUrlError::Syntax)?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(UpstreamUrlError::Scheme(url.scheme().to_owned()));
        }

        // The URL parser silently removes or replaces these characters. They are refused, because the stored and
        // displayed text would otherwise differ from the address that is used.
        let would_be_normalised = text.contains(|c: char| c.is_whitespace() || c.is_control() || c == '\\');
        if would_be_normalised || text.split_once("://").is_none_or(|(_, rest)| rest.starts_with('/')) {
            return Err(UpstreamUrlError::Syntax);
        }
        let has_credentials = !url.username().is_empty() || url.password().is_some();
        if has_credentials || url.query().is_some() || url.fragment().is_some() {
            return Err(UpstreamUrlError::Extra);
        }

        // Users write `docker.io`, as in image names. That host is a web site and not the registry API, so it is
        // replaced.
        if matches!(url.host_str(), Some("docker.io" | "index.docker.io" | "hub.docker.com")) {
            url.set_host(Some(DOCKER_HUB_REGISTRY)).map_err(|_| UpstreamUrlError::Syntax)?;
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

/// Removes trailing `/` and `/v2` from the path, repeatedly. The result is stored and parsed again later, and a second
/// pass must not change it.
fn without_api_path(text: &str) -> &str {
    let Some(host) = text.find("://").map(|at| at + 3) else { return text };
    let path = text[host..].find('/').map_or(text.len(), |at| host + at);

    let mut end = text.len();
    while let Some(shortened) = text[path..end].strip_suffix('/').or_else(|| text[path..end].strip_suffix("/v2")) {
        end = path + shortened.len();
    }
    &text[..end]
}

display_as_str!(UpstreamUrl);
debug_as_str!(UpstreamUrl);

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

/// The base URL of a registry: scheme, host, port, and any path before `/v2`. The path is included because one host may
/// serve a separate registry under each path.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RegistryBaseUrl(String);

impl RegistryBaseUrl {
    /// `scheme://host:port`, or `scheme://host:port/path`.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Restores a value from the text that [`RegistryBaseUrl::as_str`] returned.
    pub fn from_stored(text: String) -> Self {
        Self(text)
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
