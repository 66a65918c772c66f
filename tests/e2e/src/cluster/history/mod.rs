//! Records the operations of clients on a store during faults, and checks that they are linearizable.
//!
//! ```text
//!   clients ──► recorder ──► history: operations by key ──► check ──► result, with the failing key
//!               (ticks)                                     (pure)
//! ```
//!
//! A store is *linearizable* when every operation seems to take effect at one moment between its call and its return. A
//! write whose outcome the client never learnt may take effect at any moment after its call, or never: it is recorded
//! as unknown and not as failed, or the checker would report a network fault as an error of the store.

pub(crate) mod check;
mod operation;
mod recorder;

pub use check::check;
pub use operation::{Action, History};
pub use recorder::Recorder;

#[cfg(test)]
mod check_tests;
#[cfg(test)]
mod property_tests;
