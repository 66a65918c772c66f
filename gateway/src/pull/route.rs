//! Parses the method, path and query of a pull. Repository names contain slashes, so an ordinary router cannot do this.
//! Does no I/O.

use std::borrow::Cow;

use http::Method;
use percent_encoding::percent_decode_str;
use roadstead_access::authorization::{ImageRequest, split_host, split_prefix};
use roadstead_base::oci::pull_path::{self, ApiBase};
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{NameError, Reference, RepositoryName, Tag};
use roadstead_proto::image::namespace::{Namespace, NamespaceError};
use roadstead_proto::{image_reference, limits};

/// A valid request to the distribution API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PullRequest {
    /// A request for `/v2/`, with which clients detect a registry and check their credentials. Holds the virtual
    /// registry if the path names one.
    Ping(Option<RegistryId>),
    /// A request for content of a repository.
    Pull(Pull),
}

/// The requested content, its repository, and the registry that the client addressed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pull {
    /// The virtual registry that the path names. `None` for a plain `/v2/<name>`, as clients send it to a mirror.
    pub registry: Option<RegistryId>,
    /// Whether the name has no prefix. Container engines send such names to a mirror, whose address may name a registry.
    pub is_to_mirror: bool,
    /// The remote registry that the client wants the image from, such as `quay.io`. It comes from the host in the image
    /// name, or from the `ns` parameter that containerd sends to mirrors.
    pub namespace: Option<Namespace>,
    pub repository: RepositoryName,
    /// The repository name including its host, such as `quay.io/org/app`, if the client wrote it that way. The scope of
    /// the client's token then has this name too.
    pub with_host: Option<RepositoryName>,
    /// The requested content.
    pub operation: Operation,
}

/// `name:tag`, `name@digest`, or `name` without a reference.
pub(super) fn with_reference(name: &str, reference: Option<&Reference>) -> String {
    match reference {
        Some(reference) => image_reference::with_reference(name, &reference.to_string()),
        None => name.to_owned(),
    }
}

impl Pull {
    /// Names `repository` in an error. It gets a host only if the client sent one, because the host of an upstream may
    /// be an internal address.
    pub(super) fn name(&self, repository: &RepositoryName) -> String {
        let host = self.namespace.as_ref().map(|host| format!("{host}/")).unwrap_or_default();
        with_reference(&format!("{host}{repository}"), self.operation.reference().as_ref())
    }

    /// Strips leading segments that are not part of the repository name. A virtual registry's path prefix sets
    /// `registry`, and an upstream's host, such as `quay.io`, sets `namespace`.
    pub(super) fn locate(&mut self, snapshot: &Snapshot, mirror_registry: Option<RegistryId>) {
        if self.registry.is_none()
            && let Some(address) = split_prefix(snapshot, &self.repository, mirror_registry, self.namespace.as_ref())
        {
            self.registry = address.registry;
            self.is_to_mirror = false;
            self.repository = address.repository;
        }

        if let Some(view) = self.registry.or(mirror_registry).and_then(|id| snapshot.registries.get(&id))
            && let Some((host, repository)) = split_host(view, &self.repository, self.namespace.as_ref())
        {
            self.namespace = Some(host);
            self.with_host = Some(std::mem::replace(&mut self.repository, repository));
        }
    }

    pub(super) fn image_request(&self) -> ImageRequest {
        let reference = match &self.operation {
            Operation::Referrers { subject, .. } => Tag::referrers(subject).map(Reference::Tag),
            _ => None,
        };
        let reference = reference.or_else(|| self.operation.reference());

        ImageRequest {
            host: self.namespace.clone(),
            is_to_mirror: self.is_to_mirror,
            repository: self.repository.clone(),
            reference,
        }
    }
}

/// The operations of the distribution API's pull and content discovery categories.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// A manifest by tag or digest.
    Manifest(Reference),
    Blob(Digest),
    Tags(ListPage),
    Referrers {
        /// The manifest whose referrers are listed.
        subject: Digest,
        /// If set, only referrers of this artifact type are listed.
        artifact_type: Option<String>,
    },
}

impl Operation {
    /// The tag or digest in the request path. `None` for the list of tags.
    pub(super) fn reference(&self) -> Option<Reference> {
        match self {
            Self::Manifest(reference) => Some(reference.clone()),
            Self::Blob(digest) | Self::Referrers { subject: digest, .. } => Some(Reference::Digest(*digest)),
            Self::Tags(_) => None,
        }
    }

    /// The name of the operation in metrics, the audit log and the records of failed pulls.
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Manifest(_) => "manifest",
            Self::Blob(_) => "blob",
            Self::Tags(_) => "tags",
            Self::Referrers { .. } => "referrers",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListPage {
    /// The query parameter `n`: the maximum number of entries to return.
    pub limit: Option<usize>,
    /// The query parameter `last`: only entries that sort after this value are returned.
    pub after: Option<String>,
}

/// Why a request is not a valid pull.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RouteError {
    /// A method other than GET and HEAD: a cache accepts no pushes.
    Method,
    /// The request target is longer than that of any valid pull.
    TooLong,
    /// The path does not belong to the distribution API.
    Unknown,
    /// The repository name, tag or digest is malformed.
    Name(NameError),
    /// The query parameter `ns` is not a valid registry host.
    Namespace(NamespaceError),
    /// The query parameter `n` (the page size) is not a number.
    Limit,
}

/// Decodes the percent-encoding of a path once (RFC 3986 §2.4). A segment with an encoded slash (`%2F`) is left
/// encoded, so that the slash does not become a separator. Such a segment is rejected later, because no valid name
/// contains a percent sign.
fn decoded(path: &str) -> Result<Cow<'_, str>, RouteError> {
    if !path.contains('%') {
        return Ok(Cow::Borrowed(path));
    }

    let mut decoded_path = String::with_capacity(path.len());
    for (position, segment) in path.split('/').enumerate() {
        if position > 0 {
            decoded_path.push('/');
        }
        let decoded = percent_decode_str(segment).decode_utf8().map_err(|_| RouteError::Unknown)?;
        decoded_path.push_str(if decoded.contains('/') { segment } else { &decoded });
    }
    Ok(Cow::Owned(decoded_path))
}

/// Parses a request line. `path` is still percent-encoded.
pub fn parse(method: &Method, path: &str, query: Option<&str>) -> Result<PullRequest, RouteError> {
    if path.len() + query.map_or(0, str::len) > limits::REQUEST_TARGET_MAX {
        return Err(RouteError::TooLong);
    }
    if method != Method::GET && method != Method::HEAD {
        return Err(RouteError::Method);
    }

    let path = decoded(path)?;
    let (ApiBase(base), rest) = ApiBase::split(&path);
    let rest = rest.strip_prefix("/v2").ok_or(RouteError::Unknown)?;
    let Some(rest) = rest.strip_prefix('/') else {
        return if rest.is_empty() { Ok(PullRequest::Ping(base)) } else { Err(RouteError::Unknown) };
    };

    let (registry, rest) = match base {
        Some(_) => (base, rest),
        None => pull_path::split(rest).map_err(|pull_path::NoRegistryId| RouteError::Unknown)?,
    };
    if rest.is_empty() {
        return Ok(PullRequest::Ping(registry));
    }

    let (name, kind, reference) = split(rest).ok_or(RouteError::Unknown)?;
    let (name, with_port) = without_port(name);
    let repository: RepositoryName = name.parse().map_err(RouteError::Name)?;
    let query = PullQuery::parse(query)?;
    let operation = match kind {
        PathKind::Manifests => Operation::Manifest(reference.parse().map_err(RouteError::Name)?),
        PathKind::Blobs => Operation::Blob(digest(reference)?),
        PathKind::Tags => Operation::Tags(query.page),
        PathKind::Referrers => Operation::Referrers { subject: digest(reference)?, artifact_type: query.artifact_type },
        PathKind::Uploads => return Err(RouteError::Method),
    };

    let is_to_mirror = registry == base;
    let namespace = with_port.or(query.namespace);
    Ok(PullRequest::Pull(Pull { registry, is_to_mirror, namespace, repository, with_host: None, operation }))
}

/// The path of a mirror may have a host with a port, as in `ci/registry.example:5050/app`. No repository name can, so
/// this removes the port, and returns the host with its port separately.
fn without_port(name: &str) -> (Cow<'_, str>, Option<Namespace>) {
    if !name.contains(':') {
        return (name.into(), None);
    }

    let is_host = |segment: &&str| segment.contains(':') && !name.ends_with(segment);
    if let Some(segment) = name.split('/').take(2).find(is_host)
        && let Ok(host) = segment.parse::<Namespace>()
    {
        let name = name.replacen(segment, host.without_port(), 1);
        return (name.into(), Some(host));
    }

    (name.into(), None)
}

fn digest(text: &str) -> Result<Digest, RouteError> {
    text.parse().map_err(|error| RouteError::Name(NameError::Digest(error)))
}

/// The parameters of all operations. Unknown parameters are ignored. If a parameter is repeated, its first value is
/// used.
#[derive(Default)]
struct PullQuery {
    namespace: Option<Namespace>,
    page: ListPage,
    artifact_type: Option<String>,
}

impl PullQuery {
    fn parse(text: Option<&str>) -> Result<Self, RouteError> {
        let mut query = Self::default();
        for (key, value) in url::form_urlencoded::parse(text.unwrap_or_default().as_bytes()) {
            // An empty parameter counts as absent.
            if value.is_empty() {
                continue;
            }

            match &*key {
                "ns" if query.namespace.is_none() => {
                    query.namespace = Some(value.parse().map_err(RouteError::Namespace)?);
                }
                "n" if query.page.limit.is_none() => {
                    if !value.bytes().all(|byte| byte.is_ascii_digit()) {
                        return Err(RouteError::Limit);
                    }
                    query.page.limit = Some(value.parse().map_err(|_| RouteError::Limit)?);
                }
                "last" if query.page.after.is_none() => query.page.after = Some(value.into_owned()),
                "artifactType" if query.artifact_type.is_none() => query.artifact_type = Some(value.into_owned()),
                _ => {}
            }
        }
        Ok(query)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PathKind {
    Manifests,
    Blobs,
    Uploads,
    Tags,
    Referrers,
}

/// Splits a path into name, kind and reference. The last two segments decide, because a repository name may itself
/// contain `manifests`, `blobs` or `tags`.
fn split(rest: &str) -> Option<(&str, PathKind, &str)> {
    let (head, reference) = rest.rsplit_once('/')?;
    if let Some(name) = head.strip_suffix("/blobs/uploads") {
        return Some((name, PathKind::Uploads, reference));
    }

    let (name, word) = head.rsplit_once('/')?;
    let kind = match (word, reference) {
        ("blobs", "uploads") => PathKind::Uploads,
        ("manifests", _) => PathKind::Manifests,
        ("blobs", _) => PathKind::Blobs,
        ("tags", "list") => PathKind::Tags,
        ("referrers", _) => PathKind::Referrers,
        _ => return None,
    };
    Some((name, kind, reference))
}

#[cfg(test)]
#[path = "route_tests.rs"]
mod properties;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use roadstead_proto::image::digest::DigestError;

    use super::*;

    const DIGEST: &str = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

    fn get(path: &str) -> Result<PullRequest, RouteError> {
        let (path, query) = path.split_once('?').map_or((path, None), |(path, query)| (path, Some(query)));
        parse(&Method::GET, path, query)
    }

    fn pull(registry: Option<u64>, name: &str, operation: Operation) -> Result<PullRequest, RouteError> {
        let registry = registry.map(RegistryId);
        Ok(PullRequest::Pull(Pull {
            registry,
            is_to_mirror: registry.is_none(),
            with_host: None,
            namespace: None,
            repository: name.parse().unwrap(),
            operation,
        }))
    }

    fn manifest(registry: u64, name: &str, reference: &str) -> Result<PullRequest, RouteError> {
        pull(Some(registry), name, Operation::Manifest(reference.parse().unwrap()))
    }

    #[test]
    fn paths_of_pulls() {
        for (path, registry) in [
            ("/v2", None),
            ("/v2/", None),
            ("/v2/virtual_registries/container/1", Some(1)),
            ("/v2/virtual_registries/container/1/", Some(1)),
            ("/virtual_registries/container/1/v2", Some(1)),
            ("/virtual_registries/container/1/v2/", Some(1)),
        ] {
            assert_eq!(get(path), Ok(PullRequest::Ping(registry.map(RegistryId))), "{path}");
        }

        let below = |rest: &str| format!("/v2/virtual_registries/container/7/{rest}");
        assert_eq!(get(&below("library/alpine/manifests/3.20")), manifest(7, "library/alpine", "3.20"));
        assert_eq!(get(&below(&format!("a/manifests/{DIGEST}"))), manifest(7, "a", DIGEST));
        assert_eq!(get(&below("manifests/blobs/manifests/tags")), manifest(7, "manifests/blobs", "tags"));
        assert_eq!(get(&below("a/tags/list/manifests/x")), manifest(7, "a/tags/list", "x"));

        let blob = Operation::Blob(DIGEST.parse().unwrap());
        assert_eq!(get(&below(&format!("a/b/blobs/{DIGEST}"))), pull(Some(7), "a/b", blob.clone()));
        assert_eq!(get(&format!("/v2/a/b/blobs/{DIGEST}")), pull(None, "a/b", blob));

        let tagged = Operation::Manifest("3".parse().unwrap());
        assert_eq!(get("/v2/library/alpine/manifests/3"), pull(None, "library/alpine", tagged.clone()));
        assert_eq!(get("/v2/virtual_registries/manifests/3"), pull(None, "virtual_registries", tagged));
    }

    #[test]
    fn a_registry_also_has_its_own_api_below_its_prefix() {
        for rest in ["library/alpine/manifests/3.20", "a/tags/list?n=3", &format!("a/blobs/{DIGEST}")] {
            let parsed = get(&format!("/virtual_registries/container/7/v2/{rest}"));
            let Ok(PullRequest::Pull(by_name)) = get(&format!("/v2/virtual_registries/container/7/{rest}")) else {
                panic!("{rest}")
            };
            assert_eq!(parsed, Ok(PullRequest::Pull(Pull { is_to_mirror: true, ..by_name })), "{rest}");
        }
        for path in ["/virtual_registries/container/7/", "/virtual_registries/container/7/a/manifests/b"] {
            assert_eq!(get(path), Err(RouteError::Unknown), "{path}");
        }
    }

    #[test]
    fn segments_are_decoded_once() {
        let below = |rest: &str| format!("/v2/virtual_registries/container/7/{rest}");
        let encoded = DIGEST.replace(':', "%3A");

        assert_eq!(get(&below(&format!("a/manifests/{encoded}"))), manifest(7, "a", DIGEST));
        assert_eq!(
            get(&below(&format!("a/%62lobs/{}", encoded.to_lowercase()))),
            get(&below(&format!("a/blobs/{DIGEST}")))
        );
        assert_eq!(get("/v2/virtual%5Fregistries/container/7/a/manifests/b"), manifest(7, "a", "b"));

        for (path, error) in [
            (below("a%2Fb/manifests/x"), RouteError::Name(NameError::Repository)),
            (below("a/%2e%2e/b/manifests/x"), RouteError::Name(NameError::Repository)),
            (below("a/manifests/..%2Fx"), RouteError::Name(NameError::Tag)),
            (below("a/manifests/x%2520"), RouteError::Name(NameError::Tag)),
            (
                below(&format!("a/blobs/{}", DIGEST.replace(':', "%253A"))),
                RouteError::Name(NameError::Digest(DigestError::Shape)),
            ),
            (below("a/manifests/%ff"), RouteError::Unknown),
        ] {
            assert_eq!(get(&path), Err(error), "{path}");
        }
    }

    #[test]
    fn parameters_of_lists() {
        let tags = |limit, after: Option<&str>| {
            let after = after.map(str::to_owned);
            pull(None, "a/b", Operation::Tags(ListPage { limit, after }))
        };

        assert_eq!(get("/v2/a/b/tags/list"), tags(None, None));
        assert_eq!(get("/v2/a/b/tags/list?n=10&last=x%2By&n=20&unknown"), tags(Some(10), Some("x+y")));
        assert_eq!(get("/v2/a/b/tags/list?n=0"), tags(Some(0), None));
        assert_eq!(get("/v2/a/b/tags/list?n=&last="), tags(None, None));
        for limit in ["-1", "x", "+1", "99999999999999999999999"] {
            assert_eq!(get(&format!("/v2/a/tags/list?n={limit}")), Err(RouteError::Limit), "{limit}");
        }

        let referrers = |artifact_type: Option<&str>| {
            let subject = DIGEST.parse().unwrap();
            let artifact_type = artifact_type.map(str::to_owned);
            pull(Some(3), "a", Operation::Referrers { subject, artifact_type })
        };
        let path = format!("/v2/virtual_registries/container/3/a/referrers/{DIGEST}");
        assert_eq!(get(&path), referrers(None));
        assert_eq!(get(&format!("{path}?artifactType=application%2Fx")), referrers(Some("application/x")));
    }

    #[test]
    fn the_namespace_parameter() {
        let of = |query: &str| match get(&format!("/v2/library/alpine/manifests/3?{query}")) {
            Ok(PullRequest::Pull(pull)) => Ok(pull.namespace.map(|namespace| namespace.to_string())),
            Ok(PullRequest::Ping(_)) => unreachable!("the path requests a manifest"),
            Err(error) => Err(error),
        };
        assert_eq!(of("ns=docker.io"), Ok(Some("docker.io".to_owned())));
        assert_eq!(of("ns=registry.example%3A5000"), Ok(Some("registry.example:5000".to_owned())));
        assert_eq!(of("ns="), Ok(None));
        assert_eq!(of("ns=a%2Fb"), Err(RouteError::Namespace(NamespaceError)));
    }

    #[test]
    fn other_paths_are_rejected() {
        let below = |rest: &str| format!("/v2/virtual_registries/container/7/{rest}");

        for (path, error) in [
            ("/".to_owned(), RouteError::Unknown),
            ("/v1/".to_owned(), RouteError::Unknown),
            ("/v2x".to_owned(), RouteError::Unknown),
            ("/v2/_catalog".to_owned(), RouteError::Unknown),
            ("/v2/virtual_registries/container/x/a/manifests/b".to_owned(), RouteError::Unknown),
            ("/v2/virtual_registries/container/+1/a/manifests/b".to_owned(), RouteError::Unknown),
            ("/v2/virtual_registries/container/01/a/manifests/b".to_owned(), RouteError::Unknown),
            ("/v2/virtual_registries/container/99999999999999999999/a/manifests/b".to_owned(), RouteError::Unknown),
            (below("a"), RouteError::Unknown),
            (below("manifests/x"), RouteError::Unknown),
            (below("A/manifests/x"), RouteError::Name(NameError::Repository)),
            (below("a/../b/manifests/x"), RouteError::Name(NameError::Repository)),
            (below("a//b/manifests/x"), RouteError::Name(NameError::Repository)),
            (below("a/manifests/"), RouteError::Name(NameError::Tag)),
            (below("a/manifests/-x"), RouteError::Name(NameError::Tag)),
            (below("a/manifests/sha256:1"), RouteError::Name(NameError::Digest(DigestError::Encoded))),
            (below("a/blobs/latest"), RouteError::Name(NameError::Digest(DigestError::Shape))),
            (below("a/referrers/latest"), RouteError::Name(NameError::Digest(DigestError::Shape))),
            (below("a/blobs/md5:00"), RouteError::Name(NameError::Digest(DigestError::Algorithm))),
            (below(&format!("a/{}", "x".repeat(5000))), RouteError::TooLong),
            (below(&format!("a/tags/list?last={}", "x".repeat(5000))), RouteError::TooLong),
        ] {
            assert_eq!(get(&path), Err(error), "{path}");
        }
    }

    #[test]
    fn pushes_are_refused() {
        for (method, path) in [
            (Method::PUT, "/v2/virtual_registries/container/1/a/manifests/x"),
            (Method::POST, "/v2/virtual_registries/container/1/a/blobs/uploads/"),
            (Method::DELETE, "/v2/virtual_registries/container/1/a/manifests/x"),
            (Method::GET, "/v2/virtual_registries/container/1/a/blobs/uploads/123"),
        ] {
            assert_eq!(parse(&method, path, None), Err(RouteError::Method), "{method} {path}");
        }
    }

    proptest! {
        #[test]
        fn never_panics(path in "\\PC{0,80}") {
            let _ = get(&path);
        }

        #[test]
        fn never_panics_on_likely_paths(path in "(/virtual_registries/container/7)?/v2/(virtual_registries/container/[0-9]{0,3}/?)?([a-zA-Z0-9./:_%-]{0,6}/(manifests|blobs|tags|uploads|referrers|list)?/?){0,4}(\\?(ns|n|last|artifactType)=[a-z0-9%&=:.]{0,9})?") {
            let _ = get(&path);
        }
    }
}
