//! The error type of the Terraform provider. An error can name the attribute that caused it.

use roadstead_api::hazard::AcceptedHazards;
use roadstead_cli_common::api::ApiError;
use roadstead_cli_common::exit::sentence;

use crate::messages::{AttributePath, Diagnostic, ERROR};

/// Command-line flags, each with the text that replaces it in an error message. Some messages are shared with the
/// command line and mention flags, but a Terraform user sets attributes of the `provider` block instead.
const FLAGS: [(&str, &str); 3] =
    [("--url", "the provider's `url`"), ("--token-file", "the provider's `token`"), ("--ca", "the provider's `ca`")];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    /// The name of the Terraform attribute or API field that has the invalid value, if it is known.
    field: Option<String>,
    text: String,
}

impl Failure {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self { field: None, text: text.into() }
    }

    /// An error about the value of an attribute. The message is the name of the attribute followed by `reason`, such as
    /// "must be in the future".
    pub(super) fn invalid(attribute: &str, reason: impl std::fmt::Display) -> Self {
        Self::new(format!("{attribute} {reason}")).about(attribute)
    }

    /// Converts an error from code that the provider shares with the command line. Flag names in the message are
    /// replaced by the matching provider attributes.
    pub(super) fn of_command(error: &(dyn std::error::Error + 'static)) -> Self {
        Self::new(FLAGS.iter().fold(sentence(error), |text, (flag, attribute)| text.replace(flag, attribute)))
    }

    pub(super) fn about(self, attribute: &str) -> Self {
        Self { field: Some(attribute.to_owned()), ..self }
    }

    /// Converts the error to a Terraform diagnostic. If the invalid field matches one of `attributes`, the diagnostic
    /// points to that attribute, so that Terraform prints its line. The field also matches with the suffix `_wo` or
    /// `_id`: the API's `password` is the attribute `password_wo`, and `group` is `group_id`.
    pub(super) fn diagnostic(self, attributes: &[&str]) -> Diagnostic {
        let names = self.field.iter().flat_map(|field| ["_wo", "", "_id"].map(|suffix| format!("{field}{suffix}")));
        let attribute = names.into_iter().find(|name| attributes.contains(&name.as_str()));
        let summary = match &attribute {
            Some(name) => format!("Invalid {name}"),
            None => "Roadstead failed".to_owned(),
        };
        let attribute = attribute.as_deref().map(AttributePath::of);
        Diagnostic { severity: ERROR, summary, detail: self.text, attribute }
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        if !matches!(error, ApiError::Refused { .. }) {
            return Self::of_command(&error);
        }

        if !error.hazards().is_empty() {
            let kinds = AcceptedHazards::default().and(error.hazards());
            return Self::new(format!("{error} To accept this, add {kinds} to the provider's `accept_hazards`."));
        }

        Self { field: error.refusal().and_then(|body| body.field.clone()), text: error.to_string() }
    }
}
