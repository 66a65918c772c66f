//! The synthetic upstream registry.
//!
//! A request passes through these modules from left to right, each with its task in parentheses: `listener` (a
//! connection) → `serve` → `route` (the requested resource) → `counters` (counted) → `fault` (injected faults) →
//! `auth`, `token` (authentication) → `manifest`, `blob`, `tags` (the answer) → `body` (bytes, at the speed of `pace`,
//! until `connection` cuts them off).

mod answer;
mod authority;
mod body;
mod config;
mod control;
mod counters;
mod dispatch;
mod faults;
mod listener;
pub(crate) mod planned_expiry;
mod profile;
mod rate;
mod repositories;
mod requests;
mod serve;
mod tls;
mod upstream;

pub use authority::{Authority, Signed};
pub use config::{
    Auth, Bandwidth, Config, Credentials, Redirect, Refusal, TagList, TokenAuth, TokenField, TokenRefusal,
};
pub use control::change::{Change, CreatedBlob, CreatedImage, InvalidChange, Recipe};
pub use counters::{Counters, Kind, Protocol, RecordedRequest};
pub use faults::fault::{Effect, Fault};
pub use profile::{Profile, UnknownProfile};
pub use rate::RateLimit;
pub use serve::{Server, StreamedResponse};
pub use tls::Tls;
pub use upstream::Upstream;
