//! Upstream registries: addresses, credentials and settings.

mod account_identity;
mod automatic;
mod password_source;
mod rotation;
mod settings;
mod url;

pub use self::account_identity::{CredentialId, Credentials, Rotation, SourceId};
pub use self::automatic::{AutomaticHost, AutomaticLimits, IneligibleHost};
pub use self::password_source::{Auth, AuthMethod, ecr_region, is_public_or_cloud};
pub use self::settings::{ApprovedSettings, OnError, OnNotFound, STALE_IF_ERROR_DEFAULT, Upstream, UpstreamSettings};
pub use self::url::{Origin, RegistryBaseUrl, UpstreamUrl, UpstreamUrlError};
