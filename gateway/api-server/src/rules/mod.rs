//! Checks a rule of a group before it is added.

pub(crate) mod admission_changes;
pub(crate) mod completion;
mod lint;
pub(crate) mod team_case;
pub(crate) mod trial;
