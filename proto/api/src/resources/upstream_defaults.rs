//! The defaults that only a new upstream gets. A change that omits one of these settings keeps its stored value.
//!
//! The server chooses them once, when the v1 API or its own configuration creates the upstream. Clients send only what
//! the user gave, so the same input creates the same upstream everywhere. The GitLab-compatible API does not use these
//! defaults, because it can neither show nor change most of the settings.

use std::time::Duration;

use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::{AuthMethod, OnNotFound, UpstreamSettings, is_public_or_cloud};
use roadstead_proto::limits;

use super::{KNOWN_REGISTRIES, KnownRegistry, UpstreamSpec};
use crate::spec::FieldError;

/// The only user name that ECR accepts. Any other one is the ID of an access key.
const ECR_USERNAME: &str = "AWS";

/// The values that a new upstream gets for the settings that its creator omits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpstreamDefaults {
    pub auth: AuthMethod,
    pub ttl: Duration,
    pub on_not_found: OnNotFound,
    pub host_only: bool,
    pub hardened: bool,
    pub fall_through: bool,
}

impl UpstreamDefaults {
    /// The names of these settings in the API.
    pub(super) const FIELDS: &[&str] =
        &["auth", "ttl_seconds", "on_not_found", "host_only", "hardened", "fall_through"];

    /// The defaults for the upstream that a caller with the role `by` creates from `spec`.
    ///
    /// # Errors
    /// If a field of `spec` is invalid.
    pub fn of(spec: &UpstreamSpec, by: Role) -> Result<Self, FieldError> {
        let given = spec.new_settings(by)?;
        let username = spec.common.connection.username.as_deref().filter(|username| !username.is_empty());
        let hardened = KNOWN_REGISTRIES.iter().any(|known| known.hardened && known.is_at(&given.url));

        Ok(Self {
            auth: auth(&given, username, by),
            ttl: limits::TAG_TTL_DEFAULT,
            on_not_found: OnNotFound::Gone,
            host_only: host_only(&given),
            hardened,
            // A catalogue of hardened images has only some of the tags of each repository.
            fall_through: spec.hardened.unwrap_or(hardened),
        })
    }
}

impl UpstreamSpec {
    /// Fills in the [`UpstreamDefaults`] for a caller with the role `by`. Values that are given stay as they are.
    #[must_use]
    pub fn with_defaults(mut self, by: Role) -> Self {
        // An invalid field is reported when the fields are applied.
        let Ok(defaults) = UpstreamDefaults::of(&self, by) else { return self };

        self.auth.auth.get_or_insert(defaults.auth.into());
        self.host_only.get_or_insert(defaults.host_only);
        self.hardened.get_or_insert(defaults.hardened);
        self.fall_through.get_or_insert(defaults.fall_through);
        self.ttl_seconds.get_or_insert(defaults.ttl.as_secs().cast_signed());
        self.on_not_found.get_or_insert(defaults.on_not_found.into());
        self
    }
}

/// A name without a host is sent to one upstream after the other. Docker Hub would learn the names of a private registry
/// that way, and strangers can register any name at a public one. So only Docker Hub takes part by default.
///
/// Owned names override the setting. It stays on for a public registry, in case they are removed.
fn host_only(given: &UpstreamSettings) -> bool {
    let is_public = given.namespaces().any(|host| is_public_or_cloud(&host));
    !given.is_docker_hub() && (given.owns.patterns().is_empty() || is_public)
}

fn auth(given: &UpstreamSettings, username: Option<&str>, by: Role) -> AuthMethod {
    if !given.auth.file.is_empty() {
        return AuthMethod::File;
    }
    let Some(cloud) = AuthMethod::of_cloud_at(&given.url) else { return AuthMethod::Password };
    // Naming an identity asks for the cloud's sign-in. `check_auth` decides whether the caller may use it.
    if !given.auth.account.is_empty() {
        return cloud;
    }

    // Private ECR has no anonymous access. The other clouds also host public images and accept plain passwords, so
    // their sign-in is used only for an upstream that is named after the service, such as `gar`.
    let suits_cloud = match cloud {
        AuthMethod::Aws => username != Some(ECR_USERNAME),
        _ => KnownRegistry::find(&given.name).is_some_and(|known| known.auth == cloud.into()),
    };
    // Without stored keys, the gateway would sign in with its own identity, which only an admin may hand out.
    let is_permitted = username.is_some() || by == Role::Admin;
    if suits_cloud && is_permitted { cloud } else { AuthMethod::Password }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const ECR: &str = "https://123456789012.dkr.ecr.eu-west-1.amazonaws.com";
    const GAR: &str = "https://europe-west3-docker.pkg.dev";
    const ACR: &str = "https://example.azurecr.io";

    fn completed(fields: &Value, by: Role) -> UpstreamSettings {
        let mut all = json!({ "name": "new", "url": "https://registry.example" });
        all.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        serde_json::from_value::<UpstreamSpec>(all).unwrap().with_defaults(by).new_settings(by).unwrap()
    }

    #[test]
    fn the_identity_of_the_gateway_is_chosen_only_for_an_admin_who_gives_no_password() {
        use AuthMethod::{Aws, Azure, File, Google, Password};

        for (fields, of_admin, of_maintainer) in [
            (json!({}), Password, Password),
            (json!({ "url": ECR }), Aws, Password),
            (json!({ "url": ECR, "username": "", "auth_as": "", "auth_file": "" }), Aws, Password),
            (json!({ "url": ECR, "auth": "password" }), Password, Password),
            (json!({ "url": ECR, "username": "AWS" }), Password, Password),
            (json!({ "url": ECR, "username": "AKIAEXAMPLE" }), Aws, Aws),
            (json!({ "url": ECR, "auth_as": "AWS", "auth_file": "/password" }), File, File),
            (json!({ "url": "https://public.ecr.aws" }), Password, Password),
            (json!({ "url": GAR }), Password, Password),
            (json!({ "url": GAR, "name": "gar" }), Google, Password),
            (json!({ "url": GAR, "name": "quay" }), Password, Password),
            (json!({ "url": GAR, "auth_as": "pull@shop.example" }), Google, Google),
            (json!({ "url": ACR, "username": "robot" }), Password, Password),
            (json!({ "url": ACR, "name": "acr", "username": "principal" }), Azure, Azure),
            (json!({ "name": "ecr" }), Password, Password),
        ] {
            assert_eq!(completed(&fields, Role::Admin).auth.method, of_admin, "{fields}");
            assert_eq!(completed(&fields, Role::Maintainer).auth.method, of_maintainer, "{fields}");
        }
    }

    #[test]
    fn a_new_upstream_follows_its_origin_unless_it_is_told_otherwise() {
        for (fields, seconds, on_not_found) in [
            (json!({}), 1, OnNotFound::Gone),
            (json!({ "owns": ["acme/**"], "stands_for": "docker.io" }), 1, OnNotFound::Gone),
            (json!({ "ttl_seconds": 86_400 }), 86_400, OnNotFound::Gone),
            (json!({ "ttl_seconds": 0, "on_not_found": "stale" }), 0, OnNotFound::Stale),
        ] {
            let settings = completed(&fields, Role::Maintainer);
            assert_eq!((settings.ttl.as_secs(), settings.on_not_found), (seconds, on_not_found), "{fields}");
        }
    }

    #[test]
    fn names_without_a_host_go_only_to_docker_hub_and_to_their_owner() {
        for (fields, needs_host) in [
            (json!({}), true),
            (json!({ "username": "robot" }), true),
            (json!({ "stands_for": "quay.io" }), true),
            (json!({ "stands_for": "docker.io" }), false),
            (json!({ "owns": ["acme/**"] }), false),
            (json!({ "url": "https://ghcr.io", "owns": ["acme/**"] }), false),
            (json!({ "host_only": false }), false),
        ] {
            assert_eq!(completed(&fields, Role::Maintainer).needs_host(), needs_host, "{fields}");
        }
    }

    #[test]
    fn only_a_hardened_upstream_falls_through_unless_it_is_told_otherwise() {
        for (fields, expected) in [
            (json!({}), false),
            (json!({ "fall_through": true }), true),
            (json!({ "hardened": true }), true),
            (json!({ "hardened": true, "fall_through": false }), false),
            (json!({ "url": "https://dhi.io" }), true),
            (json!({ "url": "https://dhi.io", "hardened": false }), false),
        ] {
            assert_eq!(completed(&fields, Role::Maintainer).fall_through, expected, "{fields}");
        }
    }

    #[test]
    fn a_known_registry_gets_the_settings_that_suit_it() {
        for known in KNOWN_REGISTRIES {
            let settings = completed(&json!({ "name": known.name, "url": known.url }), Role::Admin);
            assert_eq!(known.auth, settings.auth.method.into(), "{}", known.name);
            assert_eq!(settings.hardened, known.hardened, "{}", known.name);
            assert_eq!(settings.host_only, known.name != "docker-hub", "{}", known.name);
        }
    }
}
