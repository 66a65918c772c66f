//! The handlers that decide which images may be pulled: rules, recalls and checks.

pub(crate) mod checks;
pub(crate) mod decisions;
pub(crate) mod hold_review;
pub(crate) mod holds;
pub(crate) mod inherited_rules;
mod recall_report;
pub(crate) mod rules;
pub(crate) mod trials;
pub(crate) mod withheld;
