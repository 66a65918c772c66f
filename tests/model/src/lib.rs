//! A model of what the documentation promises about the answers to pulls.
//!
//! A seed gives a [`Plan`]. [`play`] runs it against a [`Cluster`] and records a [`History`], which [`judge()`] checks.
//! [`play_with_defaults`] records a history with the default settings instead.
//! `docs/developers/testing.md` says how to run it.
//!
//! # What the seed varies
//!
//! - Upstreams: two registries share three, which have different images under the same names, and one layer in common.
//!   Their TTLs, behaviour on errors, rate limits, authentication and quirks differ.
//! - Content: tags are pushed, moved and deleted, platforms and signatures are added, and old manifests are deleted.
//! - Faults: upstreams respond with errors, close connections or stay silent, a proxy responds in their place, and
//!   accounts are locked. Layers are cut off, hang or are wrong, and tokens and redirects expire during a download.
//! - The operator changes filters, owned names, the order, TTLs, accounts and URLs, purges caches, deletes entries and
//!   restarts gateways.
//! - Clients send every kind of request to a random gateway. Some read slowly or disconnect, and 24 pull a new layer at
//!   once.
//!
//! Two further phases, in `names.rs` and `rules.rs`, compare the responses with a second implementation of the
//! documentation.
//!
//! # How responses are judged
//!
//! Every response of an upstream is recorded with its meaning: here, not here, refused, or a fault. Every response to a
//! client must be justified by that record, without a look into a gateway. A body that is merely cut off is no fault,
//! because the gateway must hide it from clients. During a configuration change, a response may follow the old or the
//! new settings. Documented times have a tolerance of 0.3 s in the simulation, and 1.5 s with real processes.
//!
//! # What is not modelled
//!
//! - Crashes, clock skew, and failures of nodes, the network and the object store. The simulation's other scenarios
//!   cover these.
//! - Connection resets that lose bytes in transit, and endless bodies. The gateway's fault tests cover these.
//! - A firewall that blocks some requests but not `/v2/`. The gateway requests that path to detect firewalls, so it
//!   assumes that the denial came from the registry.
//! - The single download while an upstream is purged, or its URL or user name changes. Each gateway may then finish the
//!   download on its own.
//! - Slow responses and single failures with other settings than the defaults.
//! - Which upstream is a repository's source after a change of the order. The judge accepts any that has served it, and
//!   leaves the exact answer to the gateway's `sources` tests.
//! - Periods longer than three minutes, such as the day for which a deleted tag is still served.
//! - Mirror and host requests during faults, shared upstreams, loops, fair queueing, TLS, blocked addresses, metrics
//!   and process settings. Ordinary tests cover these.

mod catalog;
mod client;
mod cluster;
mod environment;
mod history;
pub mod judge;
mod names;
mod origin;
mod origin_run;
mod plan;
mod registry;
mod rules;
mod rules_run;
mod run;
mod settings;

pub use cluster::{ADMIN_TOKEN, Cluster, GATEWAYS};
pub use environment::Environment;
pub use history::History;
pub use judge::judge;
pub use origin_run::play_with_defaults;
pub use plan::Plan;
pub use run::play;
