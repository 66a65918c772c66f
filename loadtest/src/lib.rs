//! The synthetic upstream, a registry that serves seeded images, counts every request and injects faults on demand; and
//! the load driver.
//!
//! All tests of the workspace use this upstream: Rust tests start it in their own process
//! ([`registry::Upstream`]), shell scripts start it as `roadstead-loadtest upstream`.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `content.rs` | the bytes of layers: a pure function of a seed and an offset, so that no layer sits in memory |
//! | `form.rs` | OCI or Docker media types; layers as random bytes or as tar archives |
//! | `image.rs` | images and artifacts by seed: config, layers, manifest |
//! | `index.rs` | an index over several platforms; what one push stores in a repository |
//! | `registry/` | the synthetic upstream: answers, tokens, rate limits, faults, counters |
//! | `puller/` | a client that pulls as docker or containerd does |
//! | `driver/` | scenarios, and the runners of one machine that play them |
//! | `storm/` | random fault scenarios by seed, run against a gateway and checked |
//! | `promises/` | a model of what the documentation promises about answers: random histories by seed, and their judge |
//!
//! The commands of the program are in `command/`. The deterministic simulation of a whole cluster is another crate, in
//! `loadtest/sim`.

pub mod content;
pub mod driver;
mod form;
pub mod image;
pub mod index;
pub mod promises;
pub mod puller;
pub mod registry;
pub mod storm;
