//! Tells by its prefix whether a password is a Roadstead token, a job token or a JWT.

/// The kind of a password or token, by its prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CredentialKind {
    /// An access token that Roadstead stores. Any value without a known prefix counts as this kind, because a token's
    /// value can be chosen by hand.
    Token,
    GitLabJob,
    /// A JSON Web Token: a Roadstead JWT, or an ID token of a provider.
    Jwt,
}

impl CredentialKind {
    pub fn of(text: &str) -> Self {
        if text.starts_with("glcbt-") {
            Self::GitLabJob
        } else if text.starts_with("eyJ") {
            Self::Jwt
        } else {
            Self::Token
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_determines_the_kind() {
        for (text, kind) in [
            ("rst_abc", CredentialKind::Token),
            ("chosen by hand", CredentialKind::Token),
            ("glcbt-64_x", CredentialKind::GitLabJob),
            ("glcbt-eyJhbGciOiJ", CredentialKind::GitLabJob),
            ("eyJhbGciOiJ", CredentialKind::Jwt),
            ("", CredentialKind::Token),
        ] {
            assert_eq!(CredentialKind::of(text), kind, "{text}");
        }
    }
}
