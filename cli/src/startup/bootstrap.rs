//! Stores the initial configuration in the metadata, at the start of `serve` or `gateway`.

use roadstead_api::embedded_secrets::any_part;
use roadstead_base::secrets::encryption::{Keyring, SealError};
use roadstead_cli_common::text_forms::ProtectedImages;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};

use super::seed;
use crate::settings::Settings;
use crate::settings::upstreams::InitialUpstream;

/// The groups, registries and upstreams in the metadata after start-up, and any warnings from setting them up.
#[derive(Debug)]
pub(crate) struct Configured {
    pub(crate) configuration: Configuration,
    /// Messages for the operator.
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigureError {
    #[error("cannot read or write the configuration")]
    Metadata(#[from] MetaError),
    /// The metadata contains no group although one was just created.
    #[error("the metadata contains no groups; start with an empty --data-dir, or restore this one from a copy")]
    NoGroup,
    #[error(
        "the password of upstream `{0}` is the secret key or the admin token, which must not be sent to another \
         server; keep the password in a separate file"
    )]
    OwnSecret(String),
    #[error("cannot encrypt an upstream's password")]
    Seal(#[from] SealError),
}

/// On a new server, stores the initial group, registry and upstreams. On later starts, only warns if the settings
/// differ from what is stored.
pub(crate) async fn configure(
    meta: &dyn MetaStore,
    stored: &Configuration,
    settings: &Settings,
    keyring: &Keyring,
    admin_token: Option<&Secret>,
) -> Result<Configured, ConfigureError> {
    let is_own = |text: &str| keyring.has_key(text) || admin_token.is_some_and(|token| token.expose() == text);
    let reveals = |upstream: &&InitialUpstream| {
        upstream.credentials.as_ref().is_some_and(|pair| any_part(pair.password.expose(), is_own))
    };
    if let Some(upstream) = settings.upstreams.iter().find(reveals) {
        return Err(ConfigureError::OwnSecret(upstream.settings.name.clone()));
    }

    let mut warnings = Vec::new();
    match seed::first_registry(stored) {
        None => {
            meta.propose(Command::Bootstrap(seed::bootstrap(settings, keyring)?)).await?;
        }
        Some((_, upstreams)) if settings.has_configured_upstreams => {
            warnings.extend(seed::difference(&settings.upstreams, &upstreams, keyring));
        }
        Some(_) => {}
    }

    let configuration = meta.configuration(Consistency::Linearizable).await?;
    warnings.extend(settings_without_effect(settings, &configuration));
    Ok(Configured { configuration, warnings })
}

/// Returns a warning for each setting that refers to a non-existent registry, group or upstream.
pub(crate) fn settings_without_effect(settings: &Settings, configuration: &Configuration) -> Vec<String> {
    let Configuration { groups, upstreams, .. } = configuration;
    let mut warnings = Vec::new();
    if let Some(registry) = settings.mirror_registry()
        && configuration.registry(registry).is_none()
    {
        warnings.push(format!(
            "mirror_registry is {}, which does not exist, so pulls of image names without a prefix will fail",
            settings.options.mirror_registry
        ));
    }

    let has_owner = |ProtectedImages(images): &ProtectedImages| {
        let group_of = |upstream: &Upstream| groups.iter().find(|group| group.id == upstream.group);
        upstreams.iter().any(|upstream| group_of(upstream).is_some_and(|group| images.owner.has(group, upstream)))
    };
    for images in &settings.options.protected_images {
        if !has_owner(images) {
            warnings.push(format!("protected_images has `{images}`, which protects nothing: it matches no upstream"));
        }
    }

    warnings
}
