//! The web interface below `/ui`: HTML pages that the server renders.
//!
//! Pages are clients of the management API. They call it within the process, with the credentials of the signed-in
//! visitor, so the API decides what a visitor may read and change. The gateway does not depend on this crate.
//!
//! Forms are protected by `Sec-Fetch-Site` or `Origin` instead of hidden tokens, so no form can forget its protection.

mod api;
mod assets;
mod banner;
mod browser;
#[macro_use]
mod components;
mod cookie_encryption;
mod csrf;
mod documentation;
mod error;
mod fields;
mod format;
mod layout;
mod pages;
mod progress;
mod search_text;
mod security_headers;
mod service;
mod sign_in;
mod submissions;
mod visit;
mod zone;

pub use service::WebInterface;
pub use sign_in::SignInLink;
