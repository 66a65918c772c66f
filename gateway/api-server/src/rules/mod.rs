//! Checks a rule of a group before it is added.

pub(crate) mod completion_and_doubts;
pub(crate) mod trial;
