//! Endpoints that explain pulls.

mod explain;
mod failures;
mod upstream_messages;
mod why;
