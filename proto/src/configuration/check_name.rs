//! The name of a check, which rules, tokens and decisions share.

use std::fmt;
use std::str::FromStr;

/// The name of a check, such as `signed`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CheckName(String);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be 1 to 40 lower-case letters, digits and hyphens, such as signed")]
pub struct CheckNameError;

impl CheckName {
    /// The reserved name under which `exempt IMAGE from checks` is stored.
    pub const NOTHING: &str = "nothing";

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether a rule with this check exempts its images from the checks of wider rules.
    pub fn is_nothing(&self) -> bool {
        self.0 == Self::NOTHING
    }
}

impl FromStr for CheckName {
    type Err = CheckNameError;

    fn from_str(text: &str) -> Result<Self, CheckNameError> {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let is_valid = (1..=40).contains(&text.len()) && text.bytes().all(is_allowed);
        if is_valid { Ok(Self(text.to_owned())) } else { Err(CheckNameError) }
    }
}

impl fmt::Display for CheckName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
