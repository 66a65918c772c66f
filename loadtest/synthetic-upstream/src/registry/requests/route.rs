//! Maps the method and path of a request to the requested resource. Does no I/O.

use http::Method;

use crate::registry::Kind;

/// The path below which the simulated CDN serves the whole distribution API, for a registry that only redirects.
pub(crate) const BACKEND: &str = "/backend";

/// The namespace of a repository: the first segment of its name.
pub(crate) fn namespace_of(repository: &str) -> &str {
    repository.split_once('/').map_or(repository, |(namespace, _)| namespace)
}

/// The resource that a request asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    Ping,
    Token,
    Manifest {
        repository: String,
        reference: String,
        head: bool,
    },
    Blob {
        repository: String,
        digest: String,
        head: bool,
    },
    Tags {
        repository: String,
    },
    Referrers {
        repository: String,
        digest: String,
    },
    Cdn {
        digest: String,
        head: bool,
    },
    /// A resource of the registry, requested from the simulated CDN below [`BACKEND`].
    Backend(Box<Route>),
    /// A method that only a writable registry supports.
    Unsupported {
        path: String,
    },
    Unknown {
        path: String,
    },
}

/// The port that a request arrived on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Registry,
    Cdn,
    /// The port that only serves `/_control/`.
    Control,
}

impl Route {
    /// Determines the resource that a request asks for. `realm` is the path of the token endpoint, which is the only
    /// path that accepts `POST`.
    pub(crate) fn parse(origin: Origin, method: &Method, path: &str, realm: &str) -> Self {
        let head = method == Method::HEAD;
        if origin == Origin::Registry && path == realm && (method == Method::GET || method == Method::POST) {
            return Route::Token;
        }
        if !head && method != Method::GET {
            return Route::Unsupported { path: path.to_owned() };
        }

        let route = match origin {
            Origin::Registry => Self::registry(path, head),
            Origin::Control => None,
            Origin::Cdn => Self::cdn(path, head),
        };
        route.unwrap_or_else(|| Route::Unknown { path: path.to_owned() })
    }

    fn cdn(path: &str, head: bool) -> Option<Self> {
        if let Some(path) = path.strip_prefix(BACKEND) {
            return Self::registry(path, head).map(|route| Route::Backend(Box::new(route)));
        }
        path.strip_prefix("/blobs/").map(|digest| Route::Cdn { digest: digest.to_owned(), head })
    }

    fn registry(path: &str, head: bool) -> Option<Self> {
        if let "/v2/" | "/v2" = path {
            return Some(Route::Ping);
        }

        let rest = path.strip_prefix("/v2/")?;
        if let Some(repository) = rest.strip_suffix("/tags/list") {
            return named(repository).map(|repository| Route::Tags { repository });
        }

        // Split from the right: a repository may be called `manifests/blobs`.
        let (rest, reference) = rest.rsplit_once('/')?;
        let (repository, endpoint) = rest.rsplit_once('/')?;
        let repository = named(repository)?;
        let reference = named(reference)?;
        match endpoint {
            "manifests" => Some(Route::Manifest { repository, reference, head }),
            "blobs" => Some(Route::Blob { repository, digest: reference, head }),
            "referrers" => Some(Route::Referrers { repository, digest: reference }),
            _ => None,
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        match self {
            Route::Ping => Kind::Ping,
            Route::Token => Kind::Token,
            Route::Manifest { head: false, .. } => Kind::ManifestGet,
            Route::Manifest { head: true, .. } => Kind::ManifestHead,
            Route::Blob { head: false, .. } => Kind::BlobGet,
            Route::Blob { head: true, .. } => Kind::BlobHead,
            Route::Tags { .. } => Kind::Tags,
            Route::Referrers { .. } => Kind::Referrers,
            Route::Backend(route) if route.is_head() => Kind::CdnHead,
            Route::Cdn { head: false, .. } | Route::Backend(_) => Kind::CdnGet,
            Route::Cdn { head: true, .. } => Kind::CdnHead,
            Route::Unsupported { .. } | Route::Unknown { .. } => Kind::Other,
        }
    }

    pub(crate) fn repository(&self) -> Option<&str> {
        match self {
            Route::Manifest { repository, .. }
            | Route::Blob { repository, .. }
            | Route::Tags { repository }
            | Route::Referrers { repository, .. } => Some(repository),
            Route::Backend(route) => route.repository(),
            _ => None,
        }
    }

    /// The tag or digest.
    pub(crate) fn reference(&self) -> Option<&str> {
        match self {
            Route::Manifest { reference, .. } => Some(reference),
            Route::Blob { digest, .. } | Route::Referrers { digest, .. } | Route::Cdn { digest, .. } => Some(digest),
            Route::Backend(route) => route.reference(),
            _ => None,
        }
    }

    /// The key under which the request counters record this request, such as `repository:tag`. It is empty for a token
    /// request, which is counted by the scopes in its query instead.
    pub(crate) fn key(&self) -> String {
        match (self.repository(), self.reference(), self) {
            (Some(repository), Some(reference), _) => key_of(repository, reference),
            (Some(name), None, _) | (None, Some(name), _) => name.to_owned(),
            (None, None, Route::Unsupported { path } | Route::Unknown { path }) => path.clone(),
            (None, None, _) => String::new(),
        }
    }

    pub(crate) fn is_head(&self) -> bool {
        matches!(self.kind(), Kind::ManifestHead | Kind::BlobHead | Kind::CdnHead)
    }
}

fn named(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// The key that a manifest or blob is counted under: `repository:tag` or `repository@digest`.
pub(crate) fn key_of(repository: &str, reference: &str) -> String {
    let separator = if reference.contains(':') { '@' } else { ':' };
    format!("{repository}{separator}{reference}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_understood() {
        let get = |path| Route::parse(Origin::Registry, &Method::GET, path, "/token");
        let name = |text: &str| text.to_owned();
        let table = [
            ("/v2/", Route::Ping),
            ("/token", Route::Token),
            ("/v2/a/b/tags/list", Route::Tags { repository: name("a/b") }),
            ("/v2/a/manifests/1", Route::Manifest { repository: name("a"), reference: name("1"), head: false }),
            (
                "/v2/manifests/blobs/blobs/sha256:0",
                Route::Blob { repository: name("manifests/blobs"), digest: name("sha256:0"), head: false },
            ),
            ("/v2/a/referrers/sha256:0", Route::Referrers { repository: name("a"), digest: name("sha256:0") }),
            ("/v2/manifests/1", Route::Unknown { path: name("/v2/manifests/1") }),
            ("/v2/a/manifests/", Route::Unknown { path: name("/v2/a/manifests/") }),
            ("/", Route::Unknown { path: name("/") }),
        ];

        for (path, route) in table {
            assert_eq!(get(path), route, "{path}");
        }
    }

    #[test]
    fn keys_tell_tags_from_digests() {
        let key = |path| Route::parse(Origin::Registry, &Method::HEAD, path, "/token").key();
        assert_eq!(key("/v2/a/b/manifests/1"), "a/b:1");
        assert_eq!(key("/v2/a/b/manifests/sha256:0"), "a/b@sha256:0");
        assert_eq!(key("/v2/a/b/tags/list"), "a/b");
        assert_eq!(Route::parse(Origin::Cdn, &Method::GET, "/blobs/sha256:0", "/token").key(), "sha256:0");
    }

    #[test]
    fn pushes_are_unsupported() {
        let route = Route::parse(Origin::Registry, &Method::POST, "/v2/a/blobs/uploads/", "/token");
        assert_eq!(route.kind(), Kind::Other);
        assert!(matches!(route, Route::Unsupported { .. }));
    }

    #[test]
    fn the_token_endpoint_is_where_the_challenge_says() {
        let parse = |method: &Method, path| Route::parse(Origin::Registry, method, path, "/v2/auth");
        assert_eq!(parse(&Method::GET, "/v2/auth"), Route::Token);
        assert_eq!(parse(&Method::POST, "/v2/auth"), Route::Token);
        assert_eq!(parse(&Method::GET, "/token"), Route::Unknown { path: "/token".into() });
    }
}
