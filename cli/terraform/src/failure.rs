//! Errors of the provider, and the attribute that each names.

use roadstead_cli_common::api::ApiError;
use roadstead_cli_common::exit::sentence;

use crate::messages::{AttributePath, Diagnostic, ERROR};

/// The flags that errors of the command line name, and the attributes of the `provider` block for them.
const FLAGS: [(&str, &str); 3] =
    [("--url", "the provider's `url`"), ("--token-file", "the provider's `token`"), ("--ca", "the provider's `ca`")];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    /// The attribute, or the field of the API, that has to be corrected.
    field: Option<String>,
    text: String,
}

impl Failure {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self { field: None, text: text.into() }
    }

    /// `reason` continues the name of the attribute.
    pub(super) fn invalid(attribute: &str, reason: impl std::fmt::Display) -> Self {
        Self::new(format!("{attribute} {reason}")).about(attribute)
    }

    /// An error of the command line.
    pub(super) fn of_command(error: &(dyn std::error::Error + 'static)) -> Self {
        Self::new(FLAGS.iter().fold(sentence(error), |text, (flag, attribute)| text.replace(flag, attribute)))
    }

    pub(super) fn about(self, attribute: &str) -> Self {
        Self { field: Some(attribute.to_owned()), ..self }
    }

    /// Terraform prints the line of the attribute. The API says `group` for `group_id`, and `password` for `password_wo`.
    pub(super) fn diagnostic(self, attributes: &[&str]) -> Diagnostic {
        let names = self.field.iter().flat_map(|field| ["_wo", "", "_id"].map(|suffix| format!("{field}{suffix}")));
        let attribute = names.into_iter().find(|name| attributes.contains(&name.as_str()));
        let summary =
            attribute.as_ref().map_or_else(|| "Roadstead failed".to_owned(), |name| format!("Invalid {name}"));
        let attribute = attribute.as_deref().map(AttributePath::of);
        Diagnostic { severity: ERROR, summary, detail: self.text, attribute }
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        let ApiError::Refused { reason, .. } = &error else { return Self::of_command(&error) };
        // The reason begins with the name of a field.
        let field = reason.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next().unwrap_or_default();
        Self::new(error.to_string()).about(field)
    }
}
