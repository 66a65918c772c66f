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

    /// Begins the names that the company's checks and workers have in the other groups.
    pub const COMPANY_PREFIX: &str = "default/";

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether a rule with this check exempts its images from the checks of wider rules.
    pub fn is_nothing(&self) -> bool {
        self.0 == Self::NOTHING
    }

    /// The name that the company's check has in the other groups, such as `default/signed`. No rule and no token can have
    /// such a name, so a group's own worker cannot pass the check.
    #[must_use]
    pub fn inherited(&self) -> Self {
        if self.is_nothing() { self.clone() } else { Self([Self::COMPANY_PREFIX, self.written()].concat()) }
    }

    pub fn is_inherited(&self) -> bool {
        self.0.starts_with(Self::COMPANY_PREFIX)
    }

    /// The name in the rule that requires the check, and in the token of its worker.
    pub fn written(&self) -> &str {
        self.0.strip_prefix(Self::COMPANY_PREFIX).unwrap_or(&self.0)
    }

    /// The name that a check has in the group whose rule requires it.
    #[must_use]
    pub fn at_origin(&self) -> Self {
        Self(self.written().to_owned())
    }

    /// Parses the check of a rule or token, which cannot be an inherited one.
    ///
    /// # Errors
    /// If the text is no such name.
    pub fn own(text: &str) -> Result<Self, CheckNameError> {
        text.parse().ok().filter(|check: &Self| !check.is_inherited()).ok_or(CheckNameError)
    }
}

impl FromStr for CheckName {
    type Err = CheckNameError;

    fn from_str(text: &str) -> Result<Self, CheckNameError> {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let written = text.strip_prefix(Self::COMPANY_PREFIX).unwrap_or(text);
        let is_valid = (1..=40).contains(&written.len()) && written.bytes().all(is_allowed);
        if is_valid { Ok(Self(text.to_owned())) } else { Err(CheckNameError) }
    }
}

impl fmt::Display for CheckName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
