//! The protobuf form of every persisted value, and the conversions to and from the domain types.
//!
//! A new field begins in `proto/schema/`, from which the code in [`crate::pb`] is generated. Most messages then need one more name in the
//! table of `records.rs` or `command.rs`. The other files convert the messages whose shape differs from that of their domain type.
//! What a value means and which values are valid is defined by its domain type.

mod cleanup;
mod codec;
mod command;
mod configure;
mod content;
mod entries;
mod field_types;
mod fields;
mod fleet;
mod identity;
mod lease;
mod object;
mod outcome;
mod query;
mod records;
mod rule;
mod story;
mod upstream;

pub use codec::{DecodeError, Record};
pub use entries::group_of_row;
pub use fleet::KeepAlive;
pub use query::{AwaitRelease, ReadRequest};

#[cfg(test)]
mod round_trip_tests;
