//! `[[upstream]]`: an upstream in the file of `roadstead apply`, and in the configuration file for the first start.

use std::convert::Infallible;
use std::path::PathBuf;
use std::str::FromStr;

use roadstead_gateway::api::schema::without_unknown_keys;
use roadstead_gateway::api::{OnError, OnNotFound, Rule};
use roadstead_gateway::upstream::connection::{Certificates, PemError};
use roadstead_proto::domain::limits;
use roadstead_proto::domain::namespace::{Namespace, NamespaceError};
use roadstead_proto::domain::secret::Secret;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::written::DurationText;

/// One `[[upstream]]`, or one `--upstream` of a first start.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct UpstreamTable {
    /// The group, by number or path.
    pub(crate) group: Option<String>,
    pub(crate) name: String,
    pub(crate) url: String,
    /// The registry that it is a mirror of. Empty: none.
    pub(crate) stands_for: Option<String>,
    pub(crate) description: Option<String>,
    /// How long a tag is fresh.
    #[serde(alias = "validity")]
    pub(crate) cache_validity: Option<DurationText>,
    /// How long a stale tag is served while the upstream fails.
    pub(crate) stale_if_error: Option<DurationText>,
    pub(crate) username: Option<String>,
    /// File that contains the password.
    pub(crate) password_file: Option<PathBuf>,
    /// Environment variable that contains the password.
    pub(crate) password_env: Option<String>,
    /// A host on another domain that may get the credentials as its token endpoint. Empty: none.
    pub(crate) token_host: Option<String>,
    /// Parsed only to be rejected with a better message than "unknown field".
    #[serde(default, skip_serializing)]
    pub(crate) password: Option<IgnoredAny>,
    /// How the upstream lookup continues when this upstream fails.
    pub(crate) on_error: Option<OnError>,
    /// What happens to a cached tag when the upstream answers 404.
    pub(crate) on_not_found: Option<OnNotFound>,
    #[serde(default, deserialize_with = "without_unknown_keys")]
    pub(crate) rules: Option<Vec<Rule>>,
    /// Patterns of images for which only this upstream is asked.
    pub(crate) owns: Option<Vec<String>>,
    /// Certificate authorities to trust for this upstream: a file, or its content. Empty: none.
    pub(crate) ca: Option<String>,
    /// Whether its images count as hardened in the adoption report.
    pub(crate) hardened: Option<bool>,
    /// Exceptions such as `golang:* = golang:1.25-dev`.
    pub(crate) counterparts: Option<Vec<String>>,
}

/// `ca` of an upstream cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CaError {
    #[error("cannot read {path}")]
    Read { path: String, source: std::io::Error },
    #[error(transparent)]
    Pem(#[from] PemError),
}

/// A file or variable holds no password.
#[derive(Debug, thiserror::Error)]
#[error("{0} does not contain a valid password: it must be text of 1 to {max} bytes", max = limits::CREDENTIAL_MAX)]
pub(crate) struct InvalidPassword(String);

/// The password in the content of a file or variable. Editors and `echo` end a text with a line break, which is not part of it.
pub(crate) fn parse_password(content: Vec<u8>, source: String) -> Result<Secret, InvalidPassword> {
    let text = Secret::new(String::from_utf8(content).unwrap_or_default());
    let text = text.expose();
    let text = text.strip_suffix('\n').map_or(text, |text| text.strip_suffix('\r').unwrap_or(text));
    let is_binary = text.contains(|char: char| char.is_control() && !char.is_ascii_whitespace());
    let is_valid = (1..=limits::CREDENTIAL_MAX).contains(&text.len()) && !is_binary;
    is_valid.then(|| Secret::new(text)).ok_or(InvalidPassword(source))
}

impl UpstreamTable {
    /// The registry that it stands for.
    pub(crate) fn namespace(&self) -> Result<Option<Namespace>, NamespaceError> {
        self.stands_for.as_deref().filter(|name| !name.is_empty()).map(Namespace::host).transpose()
    }

    /// The certificate authorities as the server stores them.
    pub(crate) fn read_ca(&self) -> Result<Option<String>, CaError> {
        let pem = match &self.ca {
            None => return Ok(None),
            Some(text) if text.is_empty() => return Ok(Some(String::new())),
            Some(text) if text.contains("-----BEGIN") => text.clone(),
            Some(path) => {
                std::fs::read_to_string(path).map_err(|source| CaError::Read { path: path.clone(), source })?
            }
        };
        Ok(Some(Certificates::from_pem(pem.as_bytes())?.to_pem()))
    }
}

impl FromStr for UpstreamTable {
    type Err = Infallible;

    /// Parses NAME=URL. Any other text is an upstream without a name, which the validation rejects: clap would repeat the
    /// text, and a URL may contain a password.
    fn from_str(text: &str) -> Result<Self, Infallible> {
        // `https://host/?a=b`: the name is missing.
        let (name, url) = text.split_once('=').filter(|(name, _)| !name.contains("://")).unwrap_or(("", text));
        Ok(Self { name: name.to_owned(), url: url.to_owned(), ..Self::default() })
    }
}
