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
        if is_job_token(text) {
            Self::GitLabJob
        } else if text.starts_with("eyJ") {
            Self::Jwt
        } else {
            Self::Token
        }
    }
}

/// A GitLab instance can put a prefix of up to 20 letters and digits before all its tokens, as in `acme-glcbt-…`.
fn is_job_token(text: &str) -> bool {
    const JOB_TOKEN_PREFIX: &str = "glcbt-";
    const INSTANCE_PREFIX_MAX: usize = 20;

    if text.starts_with(JOB_TOKEN_PREFIX) {
        return true;
    }

    let length = text.bytes().take(INSTANCE_PREFIX_MAX).take_while(u8::is_ascii_alphanumeric).count();
    length > 0 && text[length..].strip_prefix('-').is_some_and(|rest| rest.starts_with(JOB_TOKEN_PREFIX))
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
            ("acme-glcbt-eyJhbGciOiJ", CredentialKind::GitLabJob),
            ("rst_a-glcbt-x", CredentialKind::Token),
            ("eyJhbGciOiJFZERTQSJ9.a-glcbt-x", CredentialKind::Jwt),
            ("eyJhbGciOiJ", CredentialKind::Jwt),
            ("", CredentialKind::Token),
        ] {
            assert_eq!(CredentialKind::of(text), kind, "{text}");
        }
    }
}
