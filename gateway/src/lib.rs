//! A gateway: answers the distribution API, issues tokens, and assembles the crates below it into one server.
//!
//! A pull passes these steps: parse the path, authenticate, authorise, resolve the tag or find the blob, respond.

mod app;
mod health;
mod pull;
mod status_line;
mod token_endpoint;

pub use app::{Backend, Components, Gateway, ProviderSignIn, StartError, WebSessions};
