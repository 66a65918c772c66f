//! The synthetic upstream registry.
//!
//! Path of a request: `listener` (a connection) → `serve` → `route` (the requested resource) → `counters` (counted) →
//! `fault` (injected faults) → `auth`, `token` (authentication) → `manifest`, `blob`, `tags` (the answer) → `body`
//! (bytes, at the speed of `pace`, until `wire` cuts them off).
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `upstream.rs` | [`Upstream`]: what a test can do: start, push, inject faults, count, wait, stop, resume |
//! | `config.rs` | [`Config`]: how an upstream starts: authentication, redirects, bandwidth, and the defaults |
//! | `profile.rs` | [`Profile`]: how Docker Hub, GHCR, Harbor and others behave, each as a [`Config`]; pure |
//! | `rate.rs` | [`RateLimit`]: which requests count, and the 429 beyond the limit |
//! | `project.rs` | repository names below a project, as in Harbor; pure |
//! | `fault.rs` | [`Fault`]: the list of possible faults, and which requests they match |
//! | `plan.rs` | which active faults affect a request, and which of two wins |
//! | `distort.rs` | applies faults to status and headers of an answer; pure |
//! | `expiry.rs` | after how many bytes of a body tokens and redirects expire |
//! | `counters.rs` | [`Counters`]: requests by kind, tag or digest, and protocol; bytes sent |
//! | `request_log.rs` | [`LoggedRequest`]: each request with its faults, its bytes and how it ended |
//! | `repositories.rs` | the content of each repository: tags, manifests, blobs |
//! | `route.rs` | which resource a method and a path name; pure |
//! | `dispatch.rs` | whether a request goes to `stage` or to `serve`, by port and path |
//! | `serve.rs` | one request from arrival to answer, in the order above; the page of a captive portal |
//! | `manifest.rs` | answers for manifests: `ETag`, `Accept`, 404 |
//! | `blob.rs` | answers for blobs: ranges, redirects, errors of the redirect's origin |
//! | `tags.rs` | the list of tags in pages, and the list of referrers |
//! | `range.rs` | which bytes a `Range` header asks for; pure |
//! | `caller.rs` | the credentials of a request |
//! | `auth.rs` | whether a request is authenticated, and the `WWW-Authenticate` challenge |
//! | `token.rs` | the token endpoint; when a token is expired, revoked or for another repository |
//! | `answer.rs` | an answer before it is sent, and the JSON of errors |
//! | `body.rs` | sends a body: corrupted, stopped or cut off at a byte |
//! | `pace.rs` | bandwidth limits of all bodies, of a connection and of one answer |
//! | `wire.rs` | closes or resets a connection at an exact byte |
//! | `listener.rs` | a port that can be closed and reopened; how long answers may finish at the end |
//! | `tls.rs` | offered HTTP versions, and whether client certificates are required |
//! | `authority.rs` | creates test certificates |
//! | `change.rs` | [`Change`]: everything that can be changed in a running upstream, with its limits; pure |
//! | `control.rs` | applies a change to the server and its ports, or refuses it |
//! | `stage.rs` | `/_stage/…`: changes and counters over HTTP, for scripts |

mod answer;
mod auth;
mod authority;
mod blob;
mod body;
mod caller;
mod change;
mod config;
mod control;
mod counters;
mod dispatch;
mod distort;
mod expiry;
mod fault;
mod listener;
mod manifest;
mod pace;
mod plan;
mod profile;
mod project;
mod range;
mod rate;
mod repositories;
mod request_log;
mod route;
mod serve;
mod stage;
mod tags;
mod tls;
mod token;
mod upstream;
mod wire;

pub use authority::{Authority, Signed};
pub use change::{Change, CreatedBlob, CreatedImage, Down, InvalidChange, Recipe, RedirectSetting, Removal, Retag};
pub use config::{Auth, Bandwidth, Config, Credentials, Redirect, TokenAuth, TokenField, TokenRefusal};
pub use control::ChangeError;
pub use counters::{Counters, Kind, Protocol, RecordedRequest};
pub use fault::{Effect, Fault};
pub use profile::{Profile, UnknownProfile};
pub use rate::{Counted, RateLimit, RateState};
pub use request_log::{End, LoggedRequest};
pub use tls::Tls;
pub use upstream::Upstream;
