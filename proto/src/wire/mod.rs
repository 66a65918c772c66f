//! The protobuf form of every persisted value, and the conversions to and from the domain types.
//!
//! A new field is first added to `proto/schema/`, from which the code in [`crate::pb`] is generated. Its name is then
//! added to a row of the macro call that generates both encoding and decoding. For example, the row
//! `Lease { session, token }` converts the struct `Lease` with its two fields. The rows for structs are in
//! `structs.rs` and `reshaped.rs`, and those for enums in `command.rs`, `lease.rs` and `outcome.rs`.
//! `macros.rs` explains their syntax. The domain type defines what a value means and which values are valid.

#[macro_use]
mod macros;

mod codec;
mod command;
mod field_types;
mod hand_written;
mod lease;
mod marks;
mod outcome;
mod query;
mod reshaped;
mod statistics;
mod structs;
mod tag_entry;
mod upstream_settings;

pub use codec::{DecodeError, Record};
pub(crate) use field_types::WireField;
pub use hand_written::group_of_row;
pub use lease::{AwaitRelease, KeepAlive};
pub use query::ReadRequest;

#[cfg(test)]
mod round_trip_tests;
