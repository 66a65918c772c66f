//! The tables of the metadata. [`schema`] declares each one with the types of its key and its value.
//!
//! The parts of a key may be owned or borrowed. A scan takes the first parts of a key:
//!
//! ```no_run
//! # use roadstead_proto::cache::entry::{Route, TagEntry, TagKey};
//! # use roadstead_proto::configuration::registry::UpstreamId;
//! # use roadstead_state::rows::{RowsError, RowsMut};
//! # use roadstead_state::table::TAGS;
//! # fn example(rows: &mut dyn RowsMut, upstream: UpstreamId, key: TagKey, entry: TagEntry, route: Route)
//! # -> Result<(), RowsError> {
//! # let TagKey { registry, repository, tag } = key;
//! TAGS.put(rows, (upstream, &repository, &tag), &entry)?;
//! let of_repository: Vec<TagEntry> = TAGS.values(rows, (upstream, &repository))?;
//! # Ok(()) }
//! ```
//!
//! A key of another type does not compile, even if it would be stored in the same way:
//!
//! ```compile_fail,E0277
//! # use roadstead_proto::cache::entry::{Route, TagEntry, TagKey};
//! # use roadstead_proto::configuration::registry::UpstreamId;
//! # use roadstead_state::rows::{RowsError, RowsMut};
//! # use roadstead_state::table::TAGS;
//! # fn example(rows: &mut dyn RowsMut, upstream: UpstreamId, key: TagKey, entry: TagEntry, route: Route)
//! # -> Result<(), RowsError> {
//! # let TagKey { registry, repository, tag } = key;
//! TAGS.put(rows, (registry, &repository, &tag), &entry)?;
//! # Ok(()) }
//! ```
//!
//! Neither does a value of another type:
//!
//! ```compile_fail,E0308
//! # use roadstead_proto::cache::entry::{Route, TagEntry, TagKey};
//! # use roadstead_proto::configuration::registry::UpstreamId;
//! # use roadstead_state::rows::{RowsError, RowsMut};
//! # use roadstead_state::table::TAGS;
//! # fn example(rows: &mut dyn RowsMut, upstream: UpstreamId, key: TagKey, entry: TagEntry, route: Route)
//! # -> Result<(), RowsError> {
//! # let TagKey { registry, repository, tag } = key;
//! TAGS.put(rows, (upstream, &repository, &tag), &route)?;
//! # Ok(()) }
//! ```
//!
//! Each table needs a rule that deletes its rows, and the table's comment states that rule.

mod access;
mod cache_keys;
mod check_keys;
mod configuration_keys;
mod encoding;
mod parts;
pub(crate) mod schema;
mod statistics_keys;
mod story_keys;

pub use access::Row;
pub use cache_keys::*;
pub use check_keys::*;
pub use configuration_keys::*;
pub use encoding::{AsKey, Empty, Key, PrefixOf, Value, ValueError};
pub use parts::Unterminated;
pub use schema::*;
pub use statistics_keys::*;
pub use story_keys::*;
