//! The slow tier: objects in an object store, each written once and verified when read.
//!
//! | file | contents |
//! |---|---|
//! | `local` | a local directory: its lock, new folders, removal of unfinished files at start |
//! | `upload` | multipart uploads: begin, complete, abort; records them in the bucket, so that those of a killed process are aborted |
//! | `leftovers` | removes uncommitted files and probes of killed processes, and empty folders of the audit log |
//! | `write` | `put`: splits a body into parts, limits their memory, commits; what is removed after an error |
//! | `writers` | lets a second writer of the same key wait for the first |
//! | `read` | `get`: how an object is verified, by its size; trims blocks to the range |
//! | `blocks` | reads whole blocks and verifies each; detects damage |
//! | `stored_checksums` | loads and stores the checksums of large objects; creates them again if they cannot be used |
//! | `pool` | reusable buffers of one block, and how many are kept |
//! | `list` | lists objects: all, by algorithm, or by digest |
//! | `segments` | stores, lists and deletes files of the audit log, beside the objects |
//! | `error` | which errors of the store mean missing, refused or unavailable |
//! | `cloud_error` | error responses of cloud stores in one line, with advice for the operator |
//! | `inner` | memory for parts, largest object, layout version; whether a missing object or the whole store is gone |
//! | `tier` | [`ObjectTier`]: opens the store, and implements the trait with the above |

mod blocks;
mod cloud_error;
mod error;
mod inner;
mod leftovers;
mod list;
mod local;
mod pool;
mod read;
mod segments;
mod stored_checksums;
mod tier;
mod upload;
mod write;
mod writers;

pub use crate::key::SegmentName;
pub(crate) use error::{advised, without_object};
pub use inner::{BackendError, Options};
pub use local::LocalError;
pub use segments::{Segment, SegmentError, Segments};
pub(crate) use tier::Bucket;
pub use tier::ObjectTier;
