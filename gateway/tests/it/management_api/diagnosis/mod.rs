//! Endpoints that explain pulls.

mod activity;
mod explain;
mod failures;
mod why;
