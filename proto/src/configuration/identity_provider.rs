//! Sign-in without a Roadstead token: CI jobs and workloads, identified by the claims of their identity provider.

use std::str::FromStr;

use url::Url;

use super::gitlab_project_rules::ProjectRules;
use super::registry::{GroupId, IdentityProviderId, SignInRuleId};
use super::token::Role;
use crate::epoch::Revision;
use crate::image::pattern::{Pattern, Specificity};
use crate::limits;
use crate::text::DisplayName;
use crate::time::Timestamp;

/// An http or https URL without credentials and fragment. The text is kept as written, because issuers are compared
/// byte for byte.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct WebUrl(String);

/// The text is not a valid [`WebUrl`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "must be an http or https URL without credentials or a fragment, of at most {} characters",
    limits::WEB_URL_MAX
)]
pub struct WebUrlError;

impl WebUrl {
    /// The URL as written.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for WebUrl {
    type Err = WebUrlError;

    fn from_str(text: &str) -> Result<Self, WebUrlError> {
        // The URL parser silently removes or replaces these characters. They are refused, because the address that is
        // called would otherwise differ from the one that is displayed.
        let would_be_normalised = text.contains(|c: char| c.is_whitespace() || c.is_control() || c == '\\');
        if would_be_normalised
            || text.len() > limits::WEB_URL_MAX
            || !(text.starts_with("http://") || text.starts_with("https://"))
        {
            return Err(WebUrlError);
        }

        let url = Url::parse(text).map_err(|_| WebUrlError)?;
        let has_credentials = !url.username().is_empty() || url.password().is_some();
        let has_host = url.host_str().is_some_and(|host| !host.is_empty());
        if has_credentials || url.fragment().is_some() || !has_host || text.contains(":///") {
            return Err(WebUrlError);
        }

        Ok(Self(text.to_owned()))
    }
}

display_as_str!(WebUrl);
debug_as_str!(WebUrl);

/// The kind of provider, which determines the claims it is known to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ProviderKind {
    /// Any OpenID Connect provider.
    Generic,
    GitLab,
    GitHub,
    /// Service accounts of a Kubernetes cluster.
    Kubernetes,
}

/// Where a provider publishes its signing keys.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Jwks {
    /// The provider publishes its signing keys at the URL named by the issuer's `/.well-known/openid-configuration`.
    Discovery,
    /// The provider publishes its signing keys at this URL.
    Url(WebUrl),
}

/// The configurable settings of an identity provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProviderSettings {
    /// The provider's name, which is unique among the identity providers.
    pub name: DisplayName,
    pub kind: ProviderKind,
    /// The expected `iss` claim, compared byte for byte.
    pub issuer: WebUrl,
    /// The expected `aud` claim, which marks a token as issued for Roadstead.
    pub audience: DisplayName,
    pub jwks: Jwks,
}

/// An OpenID Connect identity provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentityProvider {
    pub id: IdentityProviderId,
    pub settings: ProviderSettings,
    /// When the identity provider was created.
    pub created_at: Timestamp,
    /// When the identity provider's settings last changed.
    pub updated_at: Timestamp,
}

/// A claim and its required value.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Claim {
    pub name: DisplayName,
    /// The pattern that the claim's value has to match.
    pub value: Pattern,
}

/// The required claims: an ID token must have all of them. The list is never empty, because any account of a public
/// provider could otherwise sign in.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Claims(Vec<Claim>);

/// There are no claims, or more than [`limits::CLAIMS_PER_RULE_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must have 1 to {} claims", limits::CLAIMS_PER_RULE_MAX)]
pub struct ClaimsError;

impl Claims {
    /// Checks the number of claims.
    ///
    /// # Errors
    /// If there are none or too many.
    pub fn new(claims: Vec<Claim>) -> Result<Self, ClaimsError> {
        if (1..=limits::CLAIMS_PER_RULE_MAX).contains(&claims.len()) { Ok(Self(claims)) } else { Err(ClaimsError) }
    }

    /// The claims, in the given order.
    pub fn as_slice(&self) -> &[Claim] {
        &self.0
    }

    /// A sort key for how specific this list of claims is. A list with more claims ranks higher. If the numbers are
    /// equal, the list with the narrower patterns ranks higher.
    ///
    /// So a list that only adds claims to another list, or narrows its patterns, never ranks below that list.
    pub fn specificity(&self) -> (usize, Specificity) {
        (self.0.len(), self.0.iter().map(|claim| claim.value.specificity()).sum())
    }
}

/// The configurable settings of a sign-in rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignInRuleSettings {
    /// The provider whose tokens the rule applies to.
    pub provider: IdentityProviderId,
    /// The claims that a token must have.
    pub claims: Claims,
    /// The group that a client belongs to if its ID token matches the rule.
    pub group: GroupId,
    /// The role that a client gets in the group if its ID token matches the rule.
    pub role: Role,
}

/// Maps tokens of an identity provider to a group and role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignInRule {
    pub id: SignInRuleId,
    pub settings: SignInRuleSettings,
    /// The revision (raft log index) at which the rule's claims, or the provider's issuer, audience or keys, last
    /// changed. Sign-ins from before this revision are no longer accepted.
    pub admission: Revision,
    /// When the sign-in rule was created.
    pub created_at: Timestamp,
    /// When the sign-in rule's settings last changed.
    pub updated_at: Timestamp,
}

/// The GitLab instance whose job tokens are accepted. Its address is always the configured one, never taken from a
/// token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GitLabInstance {
    pub url: WebUrl,
    /// The rules that give the instance's projects a group and a role.
    pub rules: ProjectRules,
    /// The revision (raft log index) at which the GitLab URL last changed. Sign-ins of CI jobs from before this
    /// revision are no longer accepted.
    pub admission: Revision,
    /// When the settings of the GitLab instance last changed.
    pub updated_at: Timestamp,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_web_url_is_absolute_and_has_no_credentials() {
        for text in [
            "https://gitlab.example",
            "https://token.actions.githubusercontent.com",
            "https://kubernetes.default.svc.cluster.local",
            "http://127.0.0.1:8080/issuer/",
            "https://host/keys?format=jwks",
        ] {
            assert_eq!(text.parse::<WebUrl>().map(|url| url.as_str().to_owned()), Ok(text.to_owned()));
        }

        let long = format!("https://host/{}", "a".repeat(limits::WEB_URL_MAX));
        for text in [
            "",
            "gitlab.example",
            "ftp://host",
            "https://",
            "https://u:p@host",
            "https://u@host",
            "https://host#x",
            "https:///host",
            "https://ho st",
            "https:\\\\host",
            " https://host",
            &long,
        ] {
            assert_eq!(text.parse::<WebUrl>(), Err(WebUrlError), "{text}");
        }
    }

    #[test]
    fn a_rule_has_at_least_one_claim() {
        let claim = Claim { name: "sub".parse().unwrap(), value: "repo:org/*".parse().unwrap() };
        assert_eq!(Claims::new(vec![]), Err(ClaimsError));
        assert!(Claims::new(vec![claim.clone(); limits::CLAIMS_PER_RULE_MAX]).is_ok());
        assert_eq!(Claims::new(vec![claim; limits::CLAIMS_PER_RULE_MAX + 1]), Err(ClaimsError));
    }

    #[test]
    fn specificity_compares_the_number_of_claims_before_their_patterns() {
        let specificity = |texts: &[&str]| {
            let claim = |text: &&str| Claim { name: "sub".parse().unwrap(), value: text.parse().unwrap() };
            Claims::new(texts.iter().map(claim).collect()).unwrap().specificity()
        };
        for ordered in [
            &[&["**"][..], &["a/**"], &["a/*"], &["a/b"], &["**", "**"], &["a/b", "*"]][..],
            &[&["a/**", "b/**"], &["a/*", "b/**"], &["a/*", "b/*"], &["a/x", "b/*"]],
        ] {
            for pair in ordered.windows(2) {
                assert!(specificity(pair[0]) < specificity(pair[1]), "{pair:?}");
            }
        }
        assert_eq!(specificity(&["a/*", "b"]), specificity(&["b", "a/*"]), "the order of the claims has no effect");
    }
}
