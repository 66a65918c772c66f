//! A model of what the documentation promises about the answers to pulls.
//!
//! A seed gives a [`Plan`]. [`play`] runs it against a [`Cluster`] and records a [`History`], which [`judge()`] checks.
//! [`play_with_defaults`] records a history with the default settings instead.
//! `docs/developers/model.md` describes the design.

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
