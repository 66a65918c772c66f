//! Endpoints that explain pulls.

mod explain;
mod explanations;
mod failures;
mod why;
