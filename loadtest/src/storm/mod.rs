//! Random fault scenarios: a seed makes images, faults and 64 clients; they run against a real gateway, and the
//! observations are checked.
//!
//! ```text
//!   seed ──► scenario ──► run: upstream, gateway, clients ──► observed ──► judge ──► violations
//!            (pure)                                                        (pure)
//! ```
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `scenario.rs` | [`Scenario`]: what a scenario consists of: images, authentication, clients, faults, events |
//! | `draw.rs` | which images, clients and requests a seed gives; pure |
//! | `draw_faults.rs` | which faults and outages a seed gives; pure |
//! | `gateway.rs` | starts, inspects and stops the gateway's process, and how long that may take |
//! | `client.rs` | sends one request and records its answer; timeouts and parallel blobs of a client |
//! | `run.rs` | the steps of a run; how soon after the faults every image must be available again |
//! | `pace.rs` | the read rate of a slow client |
//! | `observed.rs` | [`Observed`]: what was recorded |
//! | `judge.rs` | calls all checks; limits of memory and open files of the gateway → [`Violation`]s; pure |
//! | `verdict.rs` | the list of rules, their violations, and the totals |
//! | `answers.rs` | which contents, error statuses and interruptions a client may see; pure |
//! | `traffic.rs` | how many bytes the upstream may send, once or again after a fault; pure |
//! | `error.rs` | why a scenario could not run |

mod answers;
mod client;
mod draw;
mod draw_faults;
mod error;
mod gateway;
mod judge;
mod observed;
mod pace;
mod run;
mod scenario;
mod traffic;
mod verdict;

pub use crate::storm::error::StormError;
pub use crate::storm::verdict::{Summary, Verdict, Violation};
pub use gateway::Setup;
pub use judge::judge;
pub use observed::Observed;
pub use run::play;
pub use scenario::Scenario;
