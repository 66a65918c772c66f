//! Upstream registries: addresses, credentials and settings.

mod auth;
mod credentials;
mod settings;
mod url;

pub use self::auth::{Auth, AuthMethod, NOT_RENEWED, ecr_region};
pub use self::credentials::{CredentialId, Credentials, Rotation, SourceId};
pub use self::settings::{ApprovedSettings, OnError, OnNotFound, Upstream, UpstreamSettings};
pub use self::url::{Base, Origin, UpstreamUrl, UpstreamUrlError};
