//! The name of a registry, as in image references and in the parameter `ns` of mirror requests.

use std::str::FromStr;
use std::sync::Arc;

use url::Url;

use crate::limits;

/// The host of Docker Hub in full names.
pub const HUB: &str = "docker.io";
/// The only well-known public registry that mirrors Docker Hub under the same names.
pub const GOOGLE_HUB_MIRROR: &str = "mirror.gcr.io";
/// Names of Docker Hub in image references and in the configuration of container engines.
const DOCKER_HUB: [&str; 4] = [HUB, "index.docker.io", "registry-1.docker.io", "registry.hub.docker.com"];
/// Well-known public registries besides Docker Hub.
const PUBLIC: [&str; 15] = [
    "cgr.dev",
    "dhi.io",
    "docker.elastic.co",
    "gcr.io",
    "ghcr.io",
    "lscr.io",
    "mcr.microsoft.com",
    "mirror.gcr.io",
    "nvcr.io",
    "public.ecr.aws",
    "quay.io",
    "registry.access.redhat.com",
    "registry.gitlab.com",
    "registry.k8s.io",
    "registry.redhat.io",
];

/// The name of a registry: `docker.io`, `registry.example:5000`. It has visible ASCII characters in lower case only.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Namespace(Arc<str>);

/// The text is not a valid [`Namespace`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not a registry name: expected a host such as docker.io, optionally with a port")]
pub struct NamespaceError;

impl Namespace {
    /// `docker.io`.
    pub fn docker_hub() -> Self {
        Self(HUB.into())
    }

    /// Parses a text that container engines take for a host at the start of an image name: it has a dot or a port, or
    /// is `localhost`.
    ///
    /// # Errors
    /// For any other text.
    pub fn host(text: &str) -> Result<Self, NamespaceError> {
        if text.contains(['.', ':']) || text == "localhost" { text.parse() } else { Err(NamespaceError) }
    }

    /// Parses a setting that names a host. An empty text means that no host is set.
    ///
    /// # Errors
    /// If the text is not a valid host.
    pub fn optional(text: &str) -> Result<Option<Self>, NamespaceError> {
        if text.is_empty() { Ok(None) } else { text.parse().map(Some) }
    }

    /// Whether `url` has this host. If this name includes a port, the URL must have that port too.
    pub fn is_host_of(&self, url: &Url) -> bool {
        let host = url.host_str().unwrap_or_default();
        *self.0 == *host || *self.0 == format!("{host}:{}", url.port_or_known_default().unwrap_or_default())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn without_port(&self) -> &str {
        match self.0.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => host,
            _ => self.as_str(),
        }
    }

    /// The host as rules name it: without the default port `:443`, and without the final dot of an absolute DNS name.
    #[must_use]
    pub fn normalised(&self) -> Self {
        let name = self.without_port();
        let port = &self.0[name.len()..];
        let is_default = port.strip_prefix(':').is_some_and(|number| number.trim_start_matches('0') == "443");
        if !is_default && !name.ends_with('.') {
            return self.clone();
        }
        Self([name.trim_end_matches('.'), if is_default { "" } else { port }].concat().into())
    }

    /// Whether this is a name of Docker Hub.
    pub fn is_docker_hub(&self) -> bool {
        DOCKER_HUB.contains(&self.as_str())
    }

    /// Whether this is the host of a well-known public registry, such as `quay.io`.
    pub fn is_public(&self) -> bool {
        self.is_docker_hub() || PUBLIC.contains(&self.as_str())
    }

    /// Whether both name the same registry.
    pub fn is_same_registry(&self, other: &Self) -> bool {
        self == other || self.is_docker_hub() && other.is_docker_hub()
    }

    /// All names of this registry.
    pub fn aliases(self) -> Vec<Self> {
        if self.is_docker_hub() { DOCKER_HUB.iter().map(|name| Self((*name).into())).collect() } else { vec![self] }
    }
}

impl FromStr for Namespace {
    type Err = NamespaceError;

    fn from_str(text: &str) -> Result<Self, NamespaceError> {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte);
        let valid = (1..=limits::NAME_MAX).contains(&text.len()) && text.bytes().all(allowed)
            // Clients use the name as a folder, and `..` would lead out of their configuration.
            && text.starts_with(|char: char| char.is_ascii_alphanumeric() || char == '[');
        if valid { Ok(Self(text.to_ascii_lowercase().into())) } else { Err(NamespaceError) }
    }
}

display_as_str!(Namespace);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn host_names_are_valid_namespaces() {
        for text in ["docker.io", "localhost:5000", "[::1]:5000", "127.0.0.1", "Registry.Example", "localhost"] {
            assert!(Namespace::host(text).is_ok(), "{text}");
        }
        for text in ["", ".", "..", "-a.example", "a/b", "a b", "http://a", "ä.io", "a\r\nb", &"a".repeat(256)] {
            assert_eq!(text.parse::<Namespace>(), Err(NamespaceError), "{text}");
        }
        assert_eq!(Namespace::host("hub"), Err(NamespaceError));
        assert_eq!("Docker.IO".parse::<Namespace>().unwrap().as_str(), "docker.io");
    }

    #[test]
    fn a_normalised_host_has_no_default_port_and_no_final_dot() {
        for (text, expected) in [
            ("NVCR.io", "nvcr.io"),
            ("nvcr.io:443", "nvcr.io"),
            ("nvcr.io..:0443", "nvcr.io"),
            ("nvcr.io.:5000", "nvcr.io:5000"),
            ("[::1]:443", "[::1]"),
        ] {
            assert_eq!(text.parse::<Namespace>().unwrap().normalised().as_str(), expected, "{text}");
        }
    }

    proptest! {
        /// Every text that parses is valid in a header and in a query, and does not depend on upper or lower case.
        #[test]
        fn a_namespace_is_a_valid_header_value(text in "[a-zA-Z0-9.:\\[\\]-]{0,20}|[ -~]{0,9}|\\PC{0,9}|[a.]{253,258}") {
            let Ok(namespace) = text.parse::<Namespace>() else { return Ok(()) };
            prop_assert_eq!(namespace.as_str(), text.to_lowercase());
            prop_assert!(text.bytes().all(|byte| byte.is_ascii_graphic()));
            prop_assert_eq!(namespace.as_str().parse(), Ok(namespace.clone()));
            prop_assert!(!text.contains(['/', '&', '=', '+', '%', '<', '>', '"']));
        }
    }
}
