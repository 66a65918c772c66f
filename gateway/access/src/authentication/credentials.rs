//! The credentials of a request (RFC 9110 section 11.4).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use roadstead_proto::configuration::secret::Secret;

/// The credentials in `Authorization`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PresentedCredentials {
    /// The password of Basic credentials. The user name is ignored.
    Basic(Secret),
    Bearer(Secret),
}

impl PresentedCredentials {
    /// Parses a value of `Authorization`. Returns `None` unless it holds Basic or Bearer credentials.
    pub fn parse(value: &str) -> Option<Self> {
        let (scheme, credentials) = value.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self::Bearer(Secret::new(credentials.trim())));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }

        let pair = Secret::new(String::from_utf8(STANDARD.decode(credentials.trim()).ok()?).ok()?);
        let (_, password) = pair.expose().split_once(':')?;
        Some(Self::Basic(Secret::new(password)))
    }

    /// The password or token.
    pub fn secret(&self) -> &Secret {
        match self {
            Self::Basic(secret) | Self::Bearer(secret) => secret,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn other_schemes_and_malformed_credentials_are_rejected() {
        let no_colon = format!("Basic {}", STANDARD.encode("nocolon"));
        for value in ["", "Bearer", "Digest x", "Basic !!!", &no_colon] {
            assert_eq!(PresentedCredentials::parse(value), None, "{value}");
        }
    }

    proptest! {
        /// Both schemes are accepted in any letter case, with any user name.
        #[test]
        fn both_schemes_carry_a_token(
            user in "[^:]{0,9}",
            token in "[!-~]{1,40}",
            basic in "(?i-u:basic) {1,3}",
            bearer in "(?i-u:bearer) {1,3}",
        ) {
            let pair = STANDARD.encode(format!("{user}:{token}"));
            let parsed = |value: String| PresentedCredentials::parse(&value).map(|parsed| parsed.secret().expose().to_owned());
            prop_assert_eq!(parsed(format!("{basic}{pair}")), Some(token.clone()));
            prop_assert_eq!(parsed(format!("{bearer}{token}")), Some(token));
        }
    }
}
