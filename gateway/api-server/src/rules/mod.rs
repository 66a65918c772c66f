//! Checks a rule of a group before it is added.

pub(crate) mod completion;
pub(crate) mod trial;
