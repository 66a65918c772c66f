//! Endpoints that explain pulls.

mod explain;
mod failures;
mod why;
