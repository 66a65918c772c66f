//! Profiles of well-known registries, each as a [`Config`].
//!
//! The comment of each [`Profile`] names the project or issue that documents a quirk, and lists the guesses, which no
//! source confirms. Profiles that are "reconstructed from documentation" have not been compared with the real registry.

use std::fmt;
use std::str::FromStr;

use super::requests::route::BACKEND;
use super::{
    Auth, Config, Credentials, Effect, Fault, Kind, RateLimit, Redirect, Refusal, TagList, TokenAuth, TokenField,
    TokenRefusal,
};

/// A registry whose behaviour is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// Docker Hub, `registry-1.docker.io`.
    ///
    /// Tokens last 300 s (jib #691). It allows 100 pulls an hour, or 200 with a login. An index and its image are one
    /// pull, and `HEAD`, tokens and blobs are not limited. A missing repository returns 401, like a private one.
    DockerHub,
    /// Docker Hardened Images, `dhi.io`.
    ///
    /// Everything needs a login. Guesses: the realm, the lifetime of tokens, and the status of redirects.
    Dhi,
    /// Microsoft Container Registry, `mcr.microsoft.com`.
    Mcr,
    /// Quay, `quay.io`.
    ///
    /// It allows anonymous access (nasty PR #217), and manifests have no `mediaType` (kraken #288). Guesses: the token
    /// field, and the status of redirects.
    Quay,
    /// GitHub Container Registry, `ghcr.io`.
    ///
    /// One namespace is always limited (falcosecurity/plugins #1069). The token endpoint returns 403 for a private or
    /// missing repository (tunnel-client #75), a password sent as a token gets 403 (CopilotKit PR #5239), and a media
    /// type that is not in `Accept` gets 404 (niks3 #229). Guesses: the token's fields, and the status of redirects.
    Ghcr,
    /// Amazon ECR Public, `public.ecr.aws`.
    ///
    /// `HEAD` of a blob returns 401 with any token (containers-roadmap #2671), and there is no `ETag` (dockstore
    /// #4376). Guesses: the realm, and the token's lifetime and field.
    EcrPublic,
    /// Azure Container Registry, `*.azurecr.io`.
    ///
    /// A token request by `POST` returns 400 (containerd), and listing tags needs the action `metadata_read` (renovate
    /// #14708). Guesses: the realm, the service, the token's fields, and the need for a login.
    Acr,
    /// A Harbor that caches another registry in the project `proxy`.
    ///
    /// `proxy/NAME` redirects to `proxy/library/NAME`. `HEAD` of a blob returns 404 until it has been fetched (harbor
    /// #22609), and a name with one segment returns 400 (harbor #23271). Guesses: the realm, the service, anonymous
    /// access, and the lifetime of tokens.
    Harbor,
    /// `registry.k8s.io`, which redirects to other registries. Reconstructed from documentation.
    ///
    /// Even `HEAD` and requests for missing blobs are redirected, to a second registry on the CDN's port. Requests
    /// there count as `cdn_get` and `cdn_head`, whatever they ask for.
    Kubernetes,
    /// Google Artifact Registry, `*-docker.pkg.dev`. Reconstructed from documentation.
    ///
    /// A token request by `POST` returns 404 (containerd). Guesses: the token's lifetime and field, and the status of
    /// redirects.
    Google,
    /// A private Amazon ECR, for a role that may pull but not list images. Reconstructed from documentation.
    Ecr,
    /// Chainguard, `cgr.dev`, whose catalogue is the repositories that were pushed. Reconstructed from documentation.
    ///
    /// Guesses: the token's fields, and the status of redirects.
    Chainguard,
    /// A registry without quirks: no authentication and no redirects.
    Plain,
}

const HARBOR_PROJECT: &str = "proxy";

const ECR_EXPIRED_TOKEN: Refusal = Refusal {
    status: 403,
    code: "DENIED",
    message: "Your authorization token has expired. Reauthenticate and try again.",
};
const ECR_MISSING_ACTION: Refusal = Refusal {
    status: 403,
    code: "DENIED",
    message: "User: arn:aws:sts::123456789012:assumed-role/cache/i-0 is not authorized to perform: ecr:ListImages \
              because no identity-based policy allows the ecr:ListImages action",
};
const CHAINGUARD_EXPIRED_TOKEN: Refusal = Refusal {
    status: 400,
    code: "BAD_REQUEST",
    message: "rpc error: code = InvalidArgument desc = this identity's keys have expired",
};

impl Profile {
    /// The verified publisher whose images are exempt from the pull limit of [`Profile::DockerHub`].
    pub const EXEMPT_NAMESPACE: &str = "pytorch";
    /// The namespace in which [`Profile::Ghcr`] answers every request with 429.
    pub const LIMITED_NAMESPACE: &str = "aquasecurity";

    pub const ALL: [Profile; 13] = [
        Profile::DockerHub,
        Profile::Dhi,
        Profile::Mcr,
        Profile::Quay,
        Profile::Ghcr,
        Profile::EcrPublic,
        Profile::Acr,
        Profile::Harbor,
        Profile::Kubernetes,
        Profile::Google,
        Profile::Ecr,
        Profile::Chainguard,
        Profile::Plain,
    ];

    /// The name of the profile on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Profile::DockerHub => "docker-hub",
            Profile::Dhi => "dhi",
            Profile::Mcr => "mcr",
            Profile::Quay => "quay",
            Profile::Ghcr => "ghcr",
            Profile::EcrPublic => "ecr-public",
            Profile::Acr => "acr",
            Profile::Harbor => "harbor",
            Profile::Kubernetes => "kubernetes",
            Profile::Google => "google",
            Profile::Ecr => "ecr",
            Profile::Chainguard => "chainguard",
            Profile::Plain => "plain",
        }
    }

    /// The account that all profiles with authentication accept: `user`, with the password `secret`.
    pub fn credentials() -> Credentials {
        Credentials::new("user", "secret")
    }

    /// The account with a password that [`Profile::Ecr`] and [`Profile::Chainguard`] report as expired: `user`, with the
    /// password `outdated`.
    pub fn expired_credentials() -> Credentials {
        Credentials::new("user", "outdated")
    }

    /// GHCR's response in a namespace that has reached its limit. Only the message says how long to wait.
    pub fn ghcr_limit(namespace: &str) -> Fault {
        let message = "retry-after: 742.5µs, allowed: 44000/minute".into();
        Fault::new(Effect::Status { status: 429, code: Some("TOOMANYREQUESTS".into()), message })
            .in_namespace(namespace)
    }

    /// The configuration of this registry. Addresses, TLS and faults are those of [`Config::default`].
    pub fn config(self) -> Config {
        let plain = Config::default();
        let redirect = Some(Redirect::default());
        let token = TokenAuth { credentials: Some(Self::credentials()), ..TokenAuth::default() };
        let no_referrers = Fault::bare_status(404, "404 page not found").on(Kind::Referrers);

        match self {
            Profile::DockerHub => Config {
                auth: Auth::Token(TokenAuth {
                    service: "registry.docker.io".into(),
                    missing_is_private: true,
                    post: None,
                    ..token
                }),
                redirect,
                rate_limit: Some(RateLimit::default()),
                ..plain
            },
            Profile::Dhi => Config {
                auth: Auth::Token(TokenAuth { service: "registry.docker.io".into(), anonymous: false, ..token }),
                redirect,
                ..plain
            },
            Profile::Mcr => Config { redirect, ..plain },
            Profile::Quay => Config {
                auth: Auth::Token(TokenAuth {
                    realm: "/v2/auth".into(),
                    service: "quay.io".into(),
                    expires_in: None,
                    field: TokenField::Token,
                    html_challenge: true,
                    ..token
                }),
                redirect: Some(Redirect { status: 302, ..Redirect::default() }),
                quirks: vec![Fault::new(Effect::OpaqueEtag).on_manifests()],
                untyped_manifests: true,
                ..plain
            },
            Profile::Ghcr => Config {
                auth: Auth::Token(TokenAuth {
                    service: "ghcr.io".into(),
                    expires_in: None,
                    field: TokenField::Token,
                    refusal: TokenRefusal::Forbidden,
                    missing_is_private: true,
                    foreign_token: Some(403),
                    ..token
                }),
                redirect,
                quirks: vec![
                    Fault::new(Effect::StrictAccept).on_manifests(),
                    Self::ghcr_limit(Self::LIMITED_NAMESPACE),
                    no_referrers,
                ],
                ..plain
            },
            Profile::EcrPublic => Config {
                auth: Auth::Token(TokenAuth {
                    realm: "/token/".into(),
                    service: "public.ecr.aws".into(),
                    field: TokenField::Token,
                    challenge_scope: Some("aws".into()),
                    refuses_blob_head: true,
                    ..token
                }),
                redirect,
                rate_limit: Some(RateLimit::per_second(1, 10)),
                quirks: vec![Fault::new(Effect::OmitEtag).on_manifests()],
                ..plain
            },
            Profile::Acr => Config {
                auth: Auth::Token(TokenAuth {
                    realm: "/oauth2/token".into(),
                    service: "registry.azurecr.io".into(),
                    anonymous: false,
                    expires_in: None,
                    field: TokenField::AccessToken,
                    post: Some(400),
                    list_action: "metadata_read".into(),
                    ..token
                }),
                redirect,
                ..plain
            },
            Profile::Harbor => Config {
                auth: Auth::Token(TokenAuth {
                    realm: "/service/token".into(),
                    service: "harbor-registry".into(),
                    expires_in: Some(1800),
                    ..token
                }),
                quirks: vec![Fault::new(Effect::ColdHead).on(Kind::BlobGet).on(Kind::BlobHead)],
                project: Some(HARBOR_PROJECT.into()),
                ..plain
            },
            Profile::Kubernetes => Config {
                quirks: vec![no_referrers, Fault::redirect_to(&["{cdn}", BACKEND, "{target}"].concat()).on_content()],
                tag_list: TagList::WithManifests,
                ..plain
            },
            Profile::Google => Config {
                auth: Auth::Token(TokenAuth {
                    realm: "/v2/token".into(),
                    service: String::new(),
                    expires_in: Some(3600),
                    field: TokenField::Token,
                    refusal: TokenRefusal::Forbidden,
                    post: Some(404),
                    ..token
                }),
                redirect: Some(Redirect { status: 302, ..Redirect::default() }),
                tag_list: TagList::WithManifests,
                ..plain
            },
            Profile::Ecr => Config {
                auth: Auth::Basic(Self::credentials()),
                expired_password: Some(ECR_EXPIRED_TOKEN),
                redirect,
                tag_list: TagList::Refused(ECR_MISSING_ACTION),
                ..plain
            },
            Profile::Chainguard => Config {
                auth: Auth::Token(TokenAuth {
                    service: "cgr.dev".into(),
                    expires_in: None,
                    field: TokenField::Token,
                    refusal: TokenRefusal::LaterForbidden,
                    missing_is_private: true,
                    ..token
                }),
                expired_password: Some(CHAINGUARD_EXPIRED_TOKEN),
                redirect,
                ..plain
            },
            Profile::Plain => plain,
        }
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Profile {
    type Err = UnknownProfile;

    fn from_str(name: &str) -> Result<Self, UnknownProfile> {
        Self::ALL.into_iter().find(|profile| profile.name() == name).ok_or_else(|| UnknownProfile(name.to_owned()))
    }
}

/// There is no profile with this name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no profile `{0}`; there are {names}", names = Profile::ALL.map(Profile::name).join(", "))]
pub struct UnknownProfile(String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_profile_has_its_name() {
        for profile in Profile::ALL {
            assert_eq!(profile.name().parse(), Ok(profile));
        }
        let unknown = "hub".parse::<Profile>().unwrap_err().to_string();
        assert!(unknown.contains("`hub`") && unknown.contains("docker-hub, dhi"), "{unknown}");
    }
}
