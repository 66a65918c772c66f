//! Applies the fields of a request to the settings of an upstream (pure): limits, defaults, and which credentials belong to which
//! address.

use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::domain::counterpart::CounterpartExceptions;
use roadstead_proto::domain::limits;
use roadstead_proto::domain::namespace::Namespace;
use roadstead_proto::domain::principal::Role;
use roadstead_proto::domain::rule::OwnedImages;
use roadstead_proto::domain::secret::Secret;
use roadstead_proto::domain::upstream::{Credentials, UpstreamSettings, UpstreamUrl};

use super::error::ApiError;
use super::registries::{description, name};
use crate::api::{self, ConnectionFields, FullUpstreamFields};
use crate::seal::{Keyring, Purpose};
use crate::upstream::connection::Certificates;

pub(super) fn url(fields: &ConnectionFields) -> Result<Option<UpstreamUrl>, ApiError> {
    fields.url.as_ref().map(|text| text.parse().map_err(|error| ApiError::field("url", error))).transpose()
}

/// Sets the token host, and returns whether the stored credentials are unusable with it. Only an admin decides that a password which the
/// caller may not know goes to a further host.
pub(super) fn set_token_host(
    text: Option<&str>,
    role: Role,
    settings: &mut UpstreamSettings,
) -> Result<bool, ApiError> {
    let Some(text) = text else { return Ok(false) };
    let host = Namespace::optional(text).map_err(|error| ApiError::field("token_host", error))?;
    let is_new = host.is_some() && host != settings.token_host;
    settings.token_host = host;
    Ok(is_new && role != Role::Admin)
}

/// Applies all fields except for the address, the token host and the credentials.
pub(super) fn apply(fields: &FullUpstreamFields, by: Role, settings: &mut UpstreamSettings) -> Result<(), ApiError> {
    // The maximum of GitLab's database column, some 245,000 years.
    const HOURS_MAX: u64 = i32::MAX as u64;
    if let Some(text) = &fields.common.name {
        settings.name = name(text)?.as_str().to_owned();
    }
    if let Some(text) = &fields.common.description {
        settings.description = description(text)?.map(|text| text.as_str().to_owned());
    }
    if let Some(hours) = fields.common.cache_validity_hours {
        settings.validity = Duration::from_secs(3600 * limited("cache_validity_hours", hours, HOURS_MAX)?);
    }
    if let Some(seconds) = fields.validity_seconds {
        settings.validity = Duration::from_secs(limited("validity_seconds", seconds, HOURS_MAX * 3600)?);
    }
    if let Some(seconds) = fields.stale_if_error_seconds {
        settings.stale_if_error = Duration::from_secs(limited("stale_if_error_seconds", seconds, HOURS_MAX * 3600)?);
    }
    if let Some(on_not_found) = fields.on_not_found {
        settings.on_not_found = on_not_found.into();
    }
    if let Some(on_error) = fields.on_error {
        settings.on_error = on_error.into();
    }
    if let Some(rules) = &fields.rules {
        settings.rules = api::Rule::parse(rules).map_err(|error| ApiError::field("rules", error))?;
    }
    if let Some(owns) = &fields.owns {
        settings.owns = OwnedImages::parse(owns).map_err(|error| ApiError::field("owns", error))?;
    }
    if let Some(pem) = &fields.ca {
        settings.ca = authorities(pem)?;
    }
    if let Some(name) = &fields.stands_for {
        let namespace = (!name.is_empty()).then(|| Namespace::host(name));
        let namespace = namespace.transpose().map_err(|error| ApiError::field("stands_for", error))?;
        settings.approved.stands_for &= settings.stands_for == namespace;
        settings.approved.stands_for |= by == Role::Admin;
        settings.stands_for = namespace;
    }
    if let Some(hardened) = fields.hardened {
        settings.approved.hardened = hardened && (settings.approved.hardened || by == Role::Admin);
        settings.hardened = hardened;
    }
    if let Some(texts) = &fields.counterparts {
        settings.counterparts =
            CounterpartExceptions::parse(texts).map_err(|error| ApiError::field("counterparts", error))?;
    }
    Ok(())
}

fn authorities(pem: &str) -> Result<Option<Arc<str>>, ApiError> {
    if pem.trim().is_empty() {
        return Ok(None);
    }
    if pem.len() > limits::UPSTREAM_CA_MAX {
        let reason = format!("is too long (maximum is {} characters)", limits::UPSTREAM_CA_MAX);
        return Err(ApiError::field("ca", reason));
    }
    let certificates = Certificates::from_pem(pem.as_bytes()).map_err(|error| ApiError::field("ca", error))?;
    Ok(Some(certificates.to_pem().into()))
}

fn limited(name: &'static str, number: i64, most: u64) -> Result<u64, ApiError> {
    let number = u64::try_from(number).ok().filter(|number| *number <= most);
    number.ok_or_else(|| ApiError::field(name, format_args!("must be 0 to {most}")))
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CredentialParams {
    username: Option<String>,
    password: Option<Secret>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct UsernamePassword {
    pub(super) username: String,
    pub(super) password: Secret,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum CredentialChange {
    Kept,
    Cleared,
    Set(UsernamePassword),
}

impl CredentialParams {
    pub(super) fn new(fields: ConnectionFields) -> Result<Self, ApiError> {
        let ConnectionFields { username, password, .. } = fields;
        for (name, text) in [("username", username.as_deref()), ("password", password.as_ref().map(Secret::expose))] {
            if text.is_some_and(|text| text.len() > limits::CREDENTIAL_MAX) {
                let reason = format!("is too long (maximum is {} bytes)", limits::CREDENTIAL_MAX);
                return Err(ApiError::field(name, reason));
            }
        }
        // In Basic credentials the user name ends at the first colon (RFC 7617 section 2).
        if username.as_ref().is_some_and(|username| username.contains(':')) {
            return Err(ApiError::field("username", "must not contain a colon"));
        }
        Ok(Self { username, password })
    }

    /// Returns both or none. Two empty texts count as none.
    pub(super) fn pair(self) -> Result<Option<UsernamePassword>, ApiError> {
        match (self.username, self.password) {
            (None, None) => Ok(None),
            (Some(username), Some(password)) => match (username.is_empty(), password.expose().is_empty()) {
                (true, true) => Ok(None),
                (true, false) => Err(blank("username")),
                (false, true) => Err(blank("password")),
                (false, false) => Ok(Some(UsernamePassword { username, password })),
            },
            _ => Err(ApiError::Malformed("username, password provide all or none of parameters".to_owned())),
        }
    }

    /// Takes a missing part from the stored credentials, so that the password can be changed alone. Stored credentials
    /// are never used for a new address: unless both parts are given, they are removed.
    pub(super) fn amend(
        self,
        stored: Option<&Credentials>,
        has_moved: bool,
        keyring: &Keyring,
    ) -> Result<CredentialChange, ApiError> {
        let set = |pair: Option<UsernamePassword>| pair.map_or(CredentialChange::Cleared, CredentialChange::Set);
        match (self.username, self.password) {
            (username @ Some(_), password @ Some(_)) => Self { username, password }.pair().map(set),
            _ if has_moved => Ok(CredentialChange::Cleared),
            (None, None) => Ok(CredentialChange::Kept),
            (Some(username), None) => {
                let stored = stored.ok_or_else(|| blank("password"))?;
                let password = open(stored, keyring)?;
                Self { username: Some(username), password: Some(password) }.pair().map(set)
            }
            (None, Some(password)) => {
                let username = stored.ok_or_else(|| blank("username"))?.username.clone();
                Self { username: Some(username), password: Some(password) }.pair().map(set)
            }
        }
    }
}

fn blank(field: &'static str) -> ApiError {
    ApiError::field(field, "can't be blank")
}

/// Decrypts the stored password.
fn open(stored: &Credentials, keyring: &Keyring) -> Result<Secret, ApiError> {
    let opened = keyring.open(Purpose::UpstreamPassword, &stored.password);
    opened.map_err(|error| ApiError::Sealed(error.to_string()))
}

impl UsernamePassword {
    /// Encrypts the password, for storage in the metadata.
    pub(super) fn seal(self, keyring: &Keyring) -> Result<Credentials, ApiError> {
        let sealed = keyring.credentials(&self.username, &self.password);
        sealed.map_err(|error| ApiError::Internal(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn params(username: Option<&str>, password: Option<&str>) -> CredentialParams {
        CredentialParams { username: username.map(str::to_owned), password: password.map(Secret::new) }
    }

    fn text(error: ApiError) -> String {
        match error {
            ApiError::Malformed(text) => text,
            ApiError::Refused { field, reason } => format!("{field} {reason}"),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn both_or_none() {
        let pair = |username, password| params(username, password).pair().map_err(text);
        let ours = UsernamePassword { username: "u".to_owned(), password: Secret::new("p") };
        let all_or_none = "username, password provide all or none of parameters";
        for (username, password, expected) in [
            (None, None, Ok(None)),
            (Some(""), Some(""), Ok(None)),
            (Some("u"), Some("p"), Ok(Some(ours))),
            (Some("u"), Some(""), Err("password can't be blank")),
            (Some(""), Some("p"), Err("username can't be blank")),
            (Some("u"), None, Err(all_or_none)),
            (None, Some("p"), Err(all_or_none)),
        ] {
            assert_eq!(pair(username, password), expected.map_err(str::to_owned), "{username:?} {password:?}");
        }
    }

    #[test]
    fn stored_credentials_stay_where_they_belong() {
        let keyring = Keyring::generate().unwrap();
        let pair = |username: &str, password: &str| UsernamePassword {
            username: username.to_owned(),
            password: Secret::new(password),
        };
        let stored = pair("old", "secret").seal(&keyring).unwrap();
        let set = |username, password| Ok(CredentialChange::Set(pair(username, password)));
        let refused = |text: &str| Err(text.to_owned());
        for (username, password, stored, has_moved, expected) in [
            (None, None, Some(&stored), false, Ok(CredentialChange::Kept)),
            (None, None, Some(&stored), true, Ok(CredentialChange::Cleared)),
            (Some("u"), None, Some(&stored), true, Ok(CredentialChange::Cleared)),
            (None, Some("p"), Some(&stored), true, Ok(CredentialChange::Cleared)),
            (Some("u"), Some("p"), Some(&stored), true, set("u", "p")),
            (Some("u"), Some("p"), None, false, set("u", "p")),
            (Some("u"), None, Some(&stored), false, set("u", "secret")),
            (None, Some("p"), Some(&stored), false, set("old", "p")),
            (Some("u"), None, None, false, refused("password can't be blank")),
            (None, Some("p"), None, false, refused("username can't be blank")),
            (Some(""), Some(""), Some(&stored), false, Ok(CredentialChange::Cleared)),
        ] {
            let amended = params(username, password).amend(stored, has_moved, &keyring).map_err(text);
            assert_eq!(amended, expected, "{username:?} {password:?} moved: {has_moved}");
        }
    }
}
