//! Plans the steps that make the server's identity providers, sign-in rules and GitLab instance match the file.

use anyhow::{Result, bail};
use roadstead_api::{GitLabSpec, GroupName, IdentityProviderSpec, ProjectRule, Role, SignInRule, SignInRuleSpec};
use roadstead_cli_common::text_forms::shown;
use serde_json::json;

use super::diff::ObjectDiff;
use super::file::DesiredState;
use super::server_state::{ServerState, SignIn};
use super::steps::{Action, ObjectRef, Step};
use super::tables::default_group;
use super::tables::sign_in::Provider;

pub(super) fn steps(desired: &DesiredState, actual: &ServerState, prune: bool) -> Result<Vec<Step>> {
    if desired.providers.is_none() && desired.gitlab.is_none() {
        return Ok(Vec::new());
    }
    let Some(stored) = &actual.sign_in else {
        bail!("the file declares `identity_provider` or `gitlab`, which requires a token with the admin role");
    };

    let mut planner = SignInPlanner { desired, actual, stored, steps: Vec::new() };
    for (index, provider) in desired.providers.iter().flatten().enumerate() {
        let target = planner.provider(index, provider);
        planner.sign_in_rules(target, provider)?;
    }
    if let Some(gitlab) = &desired.gitlab {
        planner.gitlab(gitlab)?;
    }
    // A file that has no identity providers does not manage them, so `--prune` leaves them alone.
    if prune && let Some(declared) = &desired.providers {
        planner.prune(declared);
    }

    Ok(planner.steps)
}

fn provider_object(settings: &IdentityProviderSpec) -> String {
    format!("identity provider {}", shown(&settings.name))
}

struct SignInPlanner<'a> {
    desired: &'a DesiredState,
    actual: &'a ServerState,
    stored: &'a SignIn,
    steps: Vec<Step>,
}

impl SignInPlanner<'_> {
    fn provider(&mut self, index: usize, provider: &Provider) -> ObjectRef {
        let object = provider_object(&provider.settings);
        let mut fields = provider.settings.clone();

        let stored = self.stored;
        let Some(current) = stored.providers.iter().find(|current| current.settings.name == fields.name) else {
            let keys = fields.jwks_url.as_ref().map(|url| format!(", with keys from {url}")).unwrap_or_default();
            let lines =
                vec![format!("+ {object}: ID tokens of {} for {}{keys}", fields.issuer, shown(&fields.audience))];
            self.steps.push(Step { action: Action::CreateIdentityProvider { index, fields }, lines });
            return ObjectRef::New(index);
        };

        // The keys of the former issuer must not vouch for a new one.
        if provider.keeps_jwks_url && fields.issuer == current.settings.issuer {
            fields.jwks_url.clone_from(&current.settings.jwks_url);
        }
        let mut difference = ObjectDiff::new(object);
        difference.values("", &json!(current.settings), &json!(fields));
        self.steps.extend(difference.step(Action::ReplaceIdentityProvider { id: current.id, fields }));
        ObjectRef::Known(current.id)
    }

    /// Makes the provider's rules those of the file. A rule is identified by its claims.
    fn sign_in_rules(&mut self, target: ObjectRef, provider: &Provider) -> Result<()> {
        let Some(declared) = &provider.rules else { return Ok(()) };
        let object = provider_object(&provider.settings);
        let stored = self.stored;
        let mut left: Vec<&SignInRule> =
            stored.sign_in_rules.iter().filter(|rule| target == ObjectRef::Known(rule.settings.provider_id)).collect();

        for rule in declared {
            self.check_group(&rule.group, &object)?;
            let text = self.sign_in_rule_text(&rule.spec(0));
            let Some(position) = left.iter().position(|current| current.settings.claims == rule.claims) else {
                let action = Action::CreateSignInRule { provider: target, rule: rule.clone() };
                self.steps.push(Step { action, lines: vec![format!("+ {object}: rule {text}")] });
                continue;
            };

            let current = left.remove(position);
            let mut difference = ObjectDiff::new(object.clone());
            difference.field("rule", &self.sign_in_rule_text(&current.settings), Some(&text));
            let fields = rule.spec(current.settings.provider_id);
            self.steps.extend(difference.step(Action::ReplaceSignInRule { id: current.id, fields }));
        }

        for current in left {
            let lines = vec![format!("- {object}: rule {}", self.sign_in_rule_text(&current.settings))];
            self.steps.push(Step { action: Action::DeleteSignInRule { id: current.id }, lines });
        }
        Ok(())
    }

    fn gitlab(&mut self, declared: &GitLabSpec) -> Result<()> {
        for rule in &declared.rules {
            self.check_group(&rule.group_id.to_string(), "gitlab")?;
        }

        let described = |settings: &GitLabSpec| {
            let text = |rule: &ProjectRule| self.grant_text(&rule.project, &rule.group_id, rule.role);
            json!({ "url": settings.url, "rules": settings.rules.iter().map(text).collect::<Vec<_>>() })
        };
        let current = self.stored.gitlab.as_ref().map(described).unwrap_or_default();
        let mut difference = ObjectDiff::new("gitlab".to_owned());
        difference.values("", &current, &described(declared));

        self.steps.extend(difference.step(Action::ReplaceGitLab { settings: declared.clone() }));
        Ok(())
    }

    fn prune(&mut self, declared: &[Provider]) {
        for current in &self.stored.providers {
            if declared.iter().all(|provider| provider.settings.name != current.settings.name) {
                let lines = vec![format!("- {}, with its rules", provider_object(&current.settings))];
                self.steps.push(Step { action: Action::DeleteIdentityProvider { id: current.id }, lines });
            }
        }
    }

    /// Checks that a group exists once the earlier steps of the plan are done.
    fn check_group(&self, group: &str, object: &str) -> Result<()> {
        if self.actual.group(group).is_none() && self.desired.all_groups().all(|other| other != group) {
            bail!(
                "{object} has a rule for group {}, which does not exist; add a `[[group]]` table for it",
                shown(group)
            );
        }
        Ok(())
    }

    fn sign_in_rule_text(&self, rule: &SignInRuleSpec) -> String {
        let claims: Vec<_> = rule.claims.iter().map(|(name, pattern)| format!("{name}={pattern}")).collect();
        self.grant_text(&claims.join(" "), &rule.group_id, rule.role)
    }

    /// Describes a rule in the plan, as in `shop/** as reader in group shop`.
    fn grant_text(&self, subject: &str, group: &GroupName, role: Role) -> String {
        if self.actual.is_only_group && self.actual.normalized(&group.to_string()) == default_group() {
            return shown(&format!("{subject} as {role}"));
        }
        shown(&format!("{subject} as {role} in group {}", self.actual.normalized(&group.to_string())))
    }
}

#[cfg(test)]
mod tests {
    use roadstead_api::{Group, IdentityProvider, IdentityProviderKind, Time};

    use super::*;
    use crate::commands::apply::file::parse;

    const SSO: &str = "[[identity_provider]]\nname = 'sso'\nkind = 'generic'\naudience = 'a'\n";

    /// Plans a file with `--prune`, for a server whose provider `sso` admits `groups=shop` as readers.
    fn lines(text: &str) -> Result<Vec<String>> {
        let settings = IdentityProviderSpec {
            name: "sso".to_owned(),
            kind: IdentityProviderKind::Generic,
            issuer: "https://sso.example".to_owned(),
            audience: "a".to_owned(),
            jwks_url: Some("https://keys.example".to_owned()),
        };
        let provider = IdentityProvider { id: 4, settings, created_at: Time::default(), updated_at: Time::default() };
        let claims = [("groups".to_owned(), "shop".to_owned())].into();
        let settings = SignInRuleSpec { provider_id: 4, claims, group_id: GroupName::Id(1), role: Role::Reader };
        let rule = SignInRule { id: 9, settings, created_at: Time::default(), updated_at: Time::default() };
        let actual = ServerState {
            groups: vec![Group { id: 1, path: "default".to_owned(), created_at: Time::default() }],
            sign_in: Some(SignIn { providers: vec![provider], sign_in_rules: vec![rule], gitlab: None }),
            ..ServerState::default()
        };

        let steps = steps(&parse(text, &|_| None).unwrap(), &actual, true)?;
        Ok(steps.into_iter().flat_map(|step| step.lines).collect())
    }

    fn with_rule(rule: &str) -> String {
        format!("{SSO}issuer = 'https://sso.example'\nrules = [{rule}]")
    }

    #[test]
    fn each_difference_is_a_line() {
        for (text, expected) in [
            (String::new(), &[][..]),
            (format!("{SSO}issuer = 'https://sso.example'"), &[]),
            (with_rule("{ claims = { groups = 'shop' }, role = 'reader' }"), &[]),
            (
                with_rule("{ claims = { groups = 'shop' }, role = 'maintainer' }"),
                &["~ identity provider sso: rule groups=shop as reader in group default -> \
                   groups=shop as maintainer in group default"],
            ),
            (
                with_rule("{ claims = { groups = 'data' }, role = 'reader' }"),
                &[
                    "+ identity provider sso: rule groups=data as reader in group default",
                    "- identity provider sso: rule groups=shop as reader in group default",
                ],
            ),
            (
                format!("{SSO}issuer = 'https://new.example'"),
                &[
                    "~ identity provider sso: issuer https://sso.example -> https://new.example",
                    "~ identity provider sso: jwks_url https://keys.example -> nothing",
                ],
            ),
            ("identity_provider = []".to_owned(), &["- identity provider sso, with its rules"]),
        ] {
            assert_eq!(lines(&text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn a_rule_needs_a_group_of_the_server_or_the_file() {
        let text = with_rule("{ claims = { groups = 'shop' }, group = 'shop', role = 'reader' }");
        assert!(lines(&text).unwrap_err().to_string().contains("group shop, which does not exist"));
        assert_eq!(lines(&format!("{text}\n[[group]]\npath = 'shop'")).unwrap().len(), 1);
    }
}
