//! What the server reports about its cache, its pulls and its cluster: one file for each report, with its query.

mod adoption;
mod attention;
mod audit;
mod audit_event;
mod cache_entry;
mod check;
mod cluster;
mod coverage;
mod expiry;
mod explanation;
mod history;
mod image;
mod pullers;
mod storage;
mod story;
mod traffic;
mod usage;
mod withheld;

pub use adoption::*;
pub use attention::*;
pub use audit::*;
pub use audit_event::*;
pub use cache_entry::*;
pub use check::*;
pub use cluster::*;
pub use coverage::*;
pub use expiry::*;
pub use explanation::*;
pub use history::*;
pub use image::*;
pub use pullers::*;
pub use storage::*;
pub use story::*;
pub use traffic::*;
pub use usage::*;
pub use withheld::*;
