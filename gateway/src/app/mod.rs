//! Puts a gateway together from its services, and runs it.

mod api_services;
mod background_tasks;
mod components;
mod fetch_services;
mod lifecycle;
mod provider_sign_in;
mod public_handler;
mod services;
mod web_interface;
mod web_sessions;

pub use self::components::{Components, StartError};
pub use self::lifecycle::Gateway;
pub use self::provider_sign_in::ProviderSignIn;
pub use self::web_interface::Backend;
pub use web_sessions::WebSessions;
