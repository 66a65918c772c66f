//! Finds the ways in which a change of tokens, sign-in rules or their providers gives more access than it suggests.

use roadstead_api as api;
use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::identity_provider::{Jwks, ProviderKind, WebUrl};
use roadstead_proto::configuration::registry::{GroupId, IdentityProviderId};
use roadstead_proto::configuration::token::Role;
use roadstead_proto::image::pattern::{Pattern, Specificity};

/// Claims that have the same value for all accounts at a provider, or nearly all.
const COMMON_CLAIMS: [&str; 4] = ["iss", "aud", "azp", "email_verified"];

/// A sign-in rule for ID tokens or for GitLab's job tokens.
#[derive(PartialEq)]
struct Grant<'a> {
    /// `None` for job tokens.
    provider: Option<IdentityProviderId>,
    kind: ProviderKind,
    /// Sorted by name.
    claims: Vec<(&'a str, &'a Pattern)>,
    group: GroupId,
    role: Role,
}

/// The settings that decide whose word the rules of a provider take.
#[derive(PartialEq)]
struct Trust<'a> {
    url: &'a WebUrl,
    audience_and_keys: Option<(&'a str, &'a Jwks)>,
}

pub(super) fn hazards(before: &Configuration, after: &Configuration) -> Vec<Hazard> {
    let (old, new) = (Grant::all(before), Grant::all(after));
    let mut messages = new_admin_tokens(before, after);

    for grant in new.iter().filter(|grant| !old.iter().any(|former| former.includes(grant))) {
        messages.extend(grant.risks().into_iter().map(|risk| format!("{risk} (sign-in rule `{}`).", grant.text())));
    }
    for former in old.iter().filter(|former| !new.contains(former)) {
        messages.extend(promotion(former, &new));
    }

    let mut providers: Vec<_> = new.iter().map(|grant| grant.provider).collect();
    providers.sort();
    providers.dedup();
    for provider in providers.into_iter().filter(|provider| old.iter().any(|former| former.provider == *provider)) {
        if let (Some(former), Some(trust)) = (Trust::of(before, provider), Trust::of(after, provider))
            && former != trust
        {
            messages.push(format!(
                "The sign-in rules for {} would give their roles to tokens with another issuer, audience or signing \
                 key, which may belong to other people.",
                former.url
            ));
        }
    }

    messages.into_iter().map(|message| Hazard { kind: HazardKind::AccessWidened, message }).collect()
}

/// The first group is that of the admins. In any other, the role is likely meant for that group alone.
fn new_admin_tokens(before: &Configuration, after: &Configuration) -> Vec<String> {
    let mut messages = Vec::new();
    for token in after.tokens.iter().filter(|token| token.role == Role::Admin) {
        let is_new = !before.tokens.iter().any(|former| former.id == token.id && former.role == Role::Admin);
        if is_new && let Some(group) = after.groups.iter().skip(1).find(|group| group.id == token.group) {
            messages.push(format!(
                "The admin role gives full control of all groups, not only of `{}`; a team needs at most the \
                 maintainer role.",
                group.path
            ));
        }
    }
    messages
}

/// The most specific rule applies, so a narrow rule can be an exception to a wider one with a higher role.
fn promotion(former: &Grant<'_>, grants: &[Grant<'_>]) -> Option<String> {
    let successor = grants.iter().filter(|grant| grant.covers(former)).max_by_key(|grant| grant.specificity())?;
    let is_exception_lost = !former.role.includes(successor.role) && successor.specificity() < former.specificity();

    is_exception_lost.then(|| {
        format!(
            "Without the sign-in rule `{}`, those who match it would get the role {} from the rule `{}`.",
            former.text(),
            api::Role::from(successor.role),
            successor.text()
        )
    })
}

impl<'a> Trust<'a> {
    fn of(configuration: &'a Configuration, provider: Option<IdentityProviderId>) -> Option<Self> {
        let Some(id) = provider else {
            return Some(Self { url: &configuration.gitlab.as_ref()?.url, audience_and_keys: None });
        };

        let settings = &configuration.identity_providers.iter().find(|provider| provider.id == id)?.settings;
        Some(Self { url: &settings.issuer, audience_and_keys: Some((settings.audience.as_str(), &settings.jwks)) })
    }
}

impl<'a> Grant<'a> {
    fn all(configuration: &'a Configuration) -> Vec<Self> {
        let mut all = Vec::new();
        for provider in &configuration.identity_providers {
            let rules = configuration.sign_in_rules.iter().map(|rule| &rule.settings);
            for rule in rules.filter(|rule| rule.provider == provider.id) {
                let mut claims: Vec<_> =
                    rule.claims.as_slice().iter().map(|claim| (claim.name.as_str(), &claim.value)).collect();
                claims.sort_by_key(|(name, _)| *name);
                let kind = provider.settings.kind;
                all.push(Self { provider: Some(provider.id), kind, claims, group: rule.group, role: rule.role });
            }
        }

        for rule in configuration.gitlab.iter().flat_map(|instance| instance.rules.as_slice()) {
            let claims = vec![("project", &rule.project)];
            all.push(Self { provider: None, kind: ProviderKind::GitLab, claims, group: rule.group, role: rule.role });
        }
        all
    }

    fn text(&self) -> String {
        let claims: Vec<_> = self.claims.iter().map(|(name, pattern)| format!("{name}={pattern}")).collect();
        claims.join(" ")
    }

    fn pattern(&self, claim: &str) -> Option<&Pattern> {
        self.claims.iter().find(|(name, _)| *name == claim).map(|(_, pattern)| *pattern)
    }

    fn specificity(&self) -> (usize, Specificity) {
        (self.claims.len(), self.claims.iter().map(|(_, pattern)| pattern.specificity()).sum())
    }

    /// Whether `other` is this rule, possibly with a lower role.
    fn includes(&self, other: &Self) -> bool {
        (self.provider, self.kind, self.group) == (other.provider, other.kind, other.group)
            && self.claims == other.claims
            && self.role.includes(other.role)
    }

    /// Whether this rule matches the clients of `narrower`, as far as the text of its patterns tells.
    fn covers(&self, narrower: &Self) -> bool {
        let covers_claim = |(name, pattern): &(&str, &Pattern)| {
            narrower.pattern(name).is_some_and(|narrow| pattern.matches(narrow.as_str()))
        };
        self.provider == narrower.provider && self.claims.iter().all(covers_claim)
    }

    /// What the rule allows that its author may not expect, as sentences without a full stop.
    fn risks(&self) -> Vec<String> {
        let identifying = self.claims.iter().filter(|(name, _)| !COMMON_CLAIMS.contains(name));
        let patterns: Vec<&Pattern> = identifying.map(|(_, pattern)| *pattern).collect();
        let names_someone = |pattern: &&Pattern| pattern.as_str().contains(char::is_alphanumeric);

        let mut risks = Vec::new();
        if !patterns.iter().any(names_someone) {
            risks.push(format!("Everyone at the provider gets the role {}", api::Role::from(self.role)));
        } else if self.role.audits_all_groups() && !patterns.iter().any(|pattern| pattern.is_exact()) {
            risks.push(format!("Everyone who matches the wildcard gets the role {}", api::Role::from(self.role)));
        }

        if self.role == Role::Admin && self.kind != ProviderKind::Generic {
            risks.push(
                "Jobs would get full control of the whole installation; a team needs at most the maintainer role"
                    .to_owned(),
            );
        }
        if self.kind == ProviderKind::Kubernetes && self.role != Role::Reader {
            let power =
                if self.role >= Role::Maintainer { "change Roadstead's configuration" } else { "read the audit log" };
            risks.push(format!(
                "containerd may send these tokens to other registries, which could then use them to {power}"
            ));
        }

        let is_verified = self.pattern("email_verified").is_some_and(|pattern| pattern.as_str() == "true");
        if self.pattern("email").is_some() && !is_verified {
            let risk = "People may be able to choose their email address, unless you also require email_verified=true";
            risks.push(risk.to_owned());
        }
        risks
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::configuration::identity_provider::{
        Claim, Claims, IdentityProvider, ProviderSettings, SignInRule, SignInRuleSettings,
    };
    use roadstead_proto::configuration::registry::SignInRuleId;
    use roadstead_proto::epoch::Revision;
    use roadstead_proto::time::Timestamp;

    use super::*;

    /// Parses `ROLE CLAIM=PATTERN ...`.
    fn rule(text: &str) -> SignInRule {
        let (role, claims) = text.split_once(' ').unwrap();
        let claims = claims.split(' ').map(|claim| claim.split_once('=').unwrap());
        let claims = claims.map(|(name, value)| Claim { name: name.parse().unwrap(), value: value.parse().unwrap() });
        let settings = SignInRuleSettings {
            provider: IdentityProviderId(1),
            claims: Claims::new(claims.collect()).unwrap(),
            group: GroupId(1),
            role: role.parse::<api::Role>().unwrap().into(),
        };
        let at = Timestamp(0);
        SignInRule { id: SignInRuleId(1), settings, admission: Revision(1), created_at: at, updated_at: at }
    }

    fn configuration(issuer: &str, rules: &str) -> Configuration {
        let settings = ProviderSettings {
            name: "sso".parse().unwrap(),
            kind: ProviderKind::Generic,
            issuer: issuer.parse().unwrap(),
            audience: "a".parse().unwrap(),
            jwks: Jwks::Discovery,
        };
        let at = Timestamp(0);
        let provider = IdentityProvider { id: IdentityProviderId(1), settings, created_at: at, updated_at: at };
        let sign_in_rules = rules.split(", ").filter(|text| !text.is_empty()).map(rule).collect();
        Configuration { identity_providers: vec![provider], sign_in_rules, ..Configuration::default() }
    }

    #[test]
    fn only_a_rule_that_gives_more_than_it_suggests_is_a_hazard() {
        for (before, after, expected) in [
            ("", "admin groups=operators", None),
            ("", "maintainer groups=shop-*", None),
            ("", "admin groups=ops-*", Some("matches the wildcard")),
            ("", "reader sub=*", Some("Everyone at the provider")),
            ("", "reader aud=a email=*@* email_verified=true", Some("Everyone at the provider")),
            ("", "reader email=a@example.com", Some("email_verified=true")),
            ("reader sub=*", "maintainer sub=*", Some("gets the role maintainer")),
            ("admin sub=*", "reader sub=*", None),
            ("maintainer groups=a-*", "global_auditor groups=a-*", Some("gets the role global_auditor")),
            ("reader sub=*", "reader sub=*, reader sub=a", None),
            ("reader sub=a/b", "maintainer sub=a/b", None),
            ("maintainer sub=a/**, reader sub=a/b", "maintainer sub=a/**", Some("would get the role maintainer")),
            ("reader sub=a/**, maintainer sub=a/b", "reader sub=a/**", None),
        ] {
            let [old, new] = [before, after].map(|rules| configuration("https://sso.example", rules));
            let found = hazards(&old, &new);

            assert_eq!(found.len(), usize::from(expected.is_some()), "{before} to {after}: {found:?}");
            assert!(found.iter().all(|hazard| hazard.message.contains(expected.unwrap())), "{found:?}");
        }
    }

    #[test]
    fn another_issuer_is_a_hazard_once_the_provider_has_rules() {
        for (rules, expected) in [("", 0), ("reader sub=a, reader sub=b", 1)] {
            let [old, new] = ["https://sso.example", "https://new.example"].map(|url| configuration(url, rules));
            assert_eq!(hazards(&old, &new).len(), expected, "{rules}");
        }
    }
}
