//! Well-known registries with suitable upstream settings. They are used by the server's initial set-up, by
//! `roadstead upstream create` and by the web forms.

use roadstead_proto::configuration::upstream::UpstreamUrl;

use super::upstream_auth::AuthMethod;

/// A common registry, with the settings that suit it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KnownRegistry {
    /// The default name for an upstream that points to this registry.
    pub name: &'static str,
    pub label: &'static str,
    /// The registry's URL. For a cloud registry this is only an example, because each customer has its own address.
    pub url: &'static str,
    pub auth: AuthMethod,
    /// Three texts for the web form: the label of the user name field, the label of the password field, and a hint on
    /// when credentials are needed. `None` if the registry has no accounts.
    pub credentials: Option<[&'static str; 3]>,
    /// The label of the form field for `auth_as`, which names the cloud role or service account to act as.
    pub acts_as: Option<&'static str>,
    /// Whether the registry serves hardened images. Such registries require an account.
    pub hardened: bool,
}

const fn public(name: &'static str, label: &'static str, url: &'static str) -> KnownRegistry {
    let auth = AuthMethod::Password;
    KnownRegistry { name, label, url, auth, credentials: None, acts_as: None, hardened: false }
}

const PRIVATE: &str = "Only for private images.";
const OR_MACHINE: &str =
    "Leave empty to use the identity of the gateway’s machine or pod. This requires the admin role.";

/// The known registries, in the order in which a virtual registry usually asks them.
pub const KNOWN_REGISTRIES: &[KnownRegistry] = &[
    KnownRegistry {
        credentials: Some(["Docker ID", "Access token", "Optional. Signed-in accounts have a higher pull limit."]),
        ..public("docker-hub", "Docker Hub", "https://registry-1.docker.io")
    },
    public("mcr", "Microsoft (mcr.microsoft.com)", "https://mcr.microsoft.com"),
    KnownRegistry {
        credentials: Some(["Robot account", "Token", PRIVATE]),
        ..public("quay", "Quay (quay.io)", "https://quay.io")
    },
    KnownRegistry {
        credentials: Some(["GitHub user", "Token with read:packages", PRIVATE]),
        ..public("ghcr", "GitHub (ghcr.io)", "https://ghcr.io")
    },
    public("kubernetes", "Kubernetes (registry.k8s.io)", "https://registry.k8s.io"),
    KnownRegistry {
        credentials: Some(["Docker ID", "Access token", "dhi.io requires a Docker account."]),
        hardened: true,
        ..public("dhi", "Docker Hardened Images (dhi.io)", "https://dhi.io")
    },
    KnownRegistry {
        auth: AuthMethod::Aws,
        credentials: Some(["Access key ID", "Secret access key", OR_MACHINE]),
        acts_as: Some("ARN of a role to assume"),
        ..public("ecr", "Amazon ECR", "https://123456789012.dkr.ecr.eu-west-1.amazonaws.com")
    },
    KnownRegistry {
        auth: AuthMethod::Google,
        credentials: Some(["User name, _json_key", "Service account key (JSON)", OR_MACHINE]),
        acts_as: Some("Service account to impersonate"),
        ..public("gar", "Google Artifact Registry", "https://europe-west3-docker.pkg.dev")
    },
    KnownRegistry {
        auth: AuthMethod::Azure,
        credentials: Some(["Client ID of a service principal", "Client secret", OR_MACHINE]),
        acts_as: Some("Client ID of the managed identity, if there are several"),
        ..public("acr", "Azure Container Registry", "https://example.azurecr.io")
    },
];

impl KnownRegistry {
    /// Finds a known registry by its name or its host.
    pub fn find(text: &str) -> Option<&'static Self> {
        let url = format!("https://{text}").parse::<UpstreamUrl>().ok();
        let is_at_host = |known: &Self| !known.is_cloud() && url.as_ref().is_some_and(|url| known.is_at(url));
        KNOWN_REGISTRIES.iter().find(|known| known.name == text || is_at_host(known))
    }

    pub(super) fn is_at(&self, url: &UpstreamUrl) -> bool {
        self.url.parse::<UpstreamUrl>().is_ok_and(|own| url.is_same_address(&own))
    }

    pub fn is_cloud(&self) -> bool {
        self.auth != AuthMethod::Password
    }
}
