//! Decides whether a change of an upstream keeps, replaces or removes its stored credentials. Does no I/O.

use roadstead_api::ConnectionFields;
use roadstead_base::secrets::encryption::{Keyring, Purpose};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::{Credentials, UpstreamSettings};

use crate::error::ApiError;

/// Whether a change of an upstream's settings could send its stored credentials to another server. A caller who does
/// not know the password could steal it that way. A new address or authentication method always counts. A new token
/// host or cloud role counts unless an admin sets it.
pub(super) fn has_moved(before: &UpstreamSettings, after: &UpstreamSettings, by: Role) -> bool {
    let has_new_token_host = after.token_host.is_some() && after.token_host != before.token_host;
    !before.url.is_same_address(&after.url)
        || before.auth.method != after.auth.method
        || ((has_new_token_host || before.auth != after.auth) && by != Role::Admin)
}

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
        fields.check_credentials()?;
        Ok(Self { username: fields.username, password: fields.password })
    }

    /// Returns the user name and password, or `None` if both are missing or empty. Giving only one of them is an error.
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

    /// Combines the user name and password of a request with the stored credentials. A missing one is taken from
    /// `stored`, so that the password can be changed alone. If the upstream's address changes (`has_moved`), the stored
    /// credentials are never reused: they are removed unless the request has both values.
    pub(super) fn amend(
        self,
        stored: Option<&Credentials>,
        has_moved: bool,
        keyring: &Keyring,
    ) -> Result<CredentialChange, ApiError> {
        let (username, password) = match (self.username, self.password) {
            (Some(username), Some(password)) => (username, password),
            _ if has_moved => return Ok(CredentialChange::Cleared),
            (None, None) => return Ok(CredentialChange::Kept),
            (Some(username), None) => (username, decrypt_password(stored.ok_or_else(|| blank("password"))?, keyring)?),
            (None, Some(password)) => (stored.ok_or_else(|| blank("username"))?.username.clone(), password),
        };

        let pair = Self { username: Some(username), password: Some(password) }.pair()?;
        Ok(pair.map_or(CredentialChange::Cleared, CredentialChange::Set))
    }
}

fn blank(field: &'static str) -> ApiError {
    ApiError::field(field, "can't be blank")
}

/// Decrypts the stored password.
fn decrypt_password(stored: &Credentials, keyring: &Keyring) -> Result<Secret, ApiError> {
    let opened = keyring.open(Purpose::UpstreamPassword, &stored.password);
    opened.map_err(|error| ApiError::Sealed(error.to_string()))
}

impl UsernamePassword {
    /// Encrypts the password, for storage in the metadata.
    pub(super) fn seal(self, keyring: &Keyring) -> Result<Credentials, ApiError> {
        keyring.credentials(&self.username, &self.password).map_err(ApiError::internal)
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
            ApiError::Malformed(_) | ApiError::Parameter { .. } | ApiError::Refused(..) => error.body().message(),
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
