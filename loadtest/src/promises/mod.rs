//! A model of what `docs/operators/upstreams.md` and `serve.md` promise about the answers to pulls.
//!
//! A seed gives a [`Plan`]. [`play`] runs it against a [`Cluster`] and records a [`History`], which [`judge()`] checks.
//! `docs/developers/promises.md` describes the design.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `plan.rs` | the upstreams, clients and changes that a seed gives |
//! | `settings.rs` | the operator's settings, and which upstreams they allow for a name |
//! | `catalog.rs` | all manifests and blobs of a run, by number |
//! | `registry.rs` | one upstream registry: its content, its sign-in, its answers and what they mean |
//! | `world.rs` | all registries, the clock and the history of a run |
//! | `cluster.rs` | the interface to the gateways under test, and HTTP over it |
//! | `client.rs` | the requests of a client |
//! | `run.rs` | one run: sets up the cluster, and makes the changes while the clients ask |
//! | `history.rs` | what is recorded: changes, statements of registries, answers of gateways |
//! | `judge/` | the promises |
//! | `processes.rs` | a cluster of real processes; the simulated one is in `loadtest/sim` |

mod catalog;
mod client;
mod cluster;
mod history;
mod judge;
mod plan;
mod processes;
mod registry;
mod run;
mod settings;
mod world;

pub use cluster::{ADMIN_TOKEN, Cluster, GATEWAYS};
pub use history::History;
pub use judge::judge;
pub use plan::Plan;
pub use processes::play_with_processes;
pub use run::play;
pub use world::World;
