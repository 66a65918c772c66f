//! Applies a group's rules to one client and one image, and decides which digest that client gets.
//!
//! The rules themselves are part of the [configuration](crate::configuration::rule).

mod admission;
mod matching_rules;
mod required_checks;

pub use admission::{Choice, DigestChoice, Held, Pin, Refused};
pub use matching_rules::{ClientRules, ImageRules};
