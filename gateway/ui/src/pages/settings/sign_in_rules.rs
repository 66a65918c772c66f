//! The forms that create, change and delete a sign-in rule. Such a rule maps the claims of an OIDC token to a group and
//! a role.

use std::collections::BTreeMap;

use askama::Template;
use axum::extract::Path;
use roadstead_api::{IdentityProviderKind, SignInRuleSpec, v1};

use super::frame::{Headline, PROVIDERS};
use super::grant::{Groups, ROLES, group_and_role};
use super::providers;
use crate::components::{Form, Question};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format;
use crate::visit::Visit;

#[derive(Template)]
#[template(path = "settings/sign_in_rule.html")]
struct SignInRulePage<'a> {
    headline: Headline,
    /// The ID of the rule that is being edited. `None` for a new rule.
    id: Option<u64>,
    back: String,
    example: &'static str,
    groups: Groups,
    form: &'a Form,
}

async fn render_form(visit: &Visit, provider_id: u64, id: Option<u64>, form: &Form) -> Result {
    let provider = providers::read(visit, provider_id).await?.settings;
    let (example, advice) = match provider.kind {
        IdentityProviderKind::GitLab => {
            ("project_path = platform/**", "Useful claims: project_path, namespace_path, ref, ref_protected.")
        }
        IdentityProviderKind::GitHub => (
            "repository = octo-org/*",
            "Anyone on GitHub can get an ID token, so always require repository or repository_owner.",
        ),
        IdentityProviderKind::Kubernetes => (
            "kubernetes.io.namespace = builds",
            "Useful claims: kubernetes.io.namespace, kubernetes.io.serviceaccount.name.",
        ),
        IdentityProviderKind::Generic => ("groups = platform", "See your provider’s documentation for its claims."),
    };
    let headline = Headline::new(format!("Sign-in rule for “{}”", provider.name), advice);

    let groups = Groups::read(visit).await?;
    let page = SignInRulePage { headline, id, back: providers::address(provider_id), example, groups, form };
    PROVIDERS.frame(visit).await.form_page(form, &page)
}

async fn read_rule(visit: &Visit, id: u64) -> Result<SignInRuleSpec> {
    Ok(visit.api.call(v1::SHOW_SIGN_IN_RULE.id(id)).await?.settings)
}

fn write_claims(claims: &BTreeMap<String, String>) -> Vec<String> {
    claims.iter().map(|(name, pattern)| format!("{name} = {pattern}")).collect()
}

fn parse_claims(lines: &[String]) -> Result<BTreeMap<String, String>> {
    let mut claims = BTreeMap::new();
    for (number, line) in (1..).zip(lines) {
        // The line is split at ` = ` if possible, because a claim name that is a URL may itself contain `=`.
        let Some((name, pattern)) = line.split_once(" = ").or_else(|| line.split_once('=')) else {
            return Err(PageError::field("claims", format!("line {number} must have the form “name = pattern”")));
        };
        if claims.insert(name.trim().to_owned(), pattern.trim().to_owned()).is_some() {
            return Err(PageError::field(
                "claims",
                format!("line {number} repeats a claim; add a separate rule for each value"),
            ));
        }
    }
    Ok(claims)
}

pub async fn show_new(visit: Visit, Path(provider_id): Path<u64>) -> Result {
    render_form(&visit, provider_id, None, &Form::default()).await
}

async fn values(visit: &Visit, rule: &SignInRuleSpec) -> Result<Fields> {
    let group = Groups::read(visit).await?.path_of(&rule.group_id);
    Ok(Fields::of("claims", write_claims(&rule.claims).join("\n")).with("group_id", group).with("role", rule.role))
}

pub async fn show(visit: Visit, Path(id): Path<u64>) -> Result {
    let rule = read_rule(&visit, id).await?;
    render_form(&visit, rule.provider_id, Some(id), &Form::editing(values(&visit, &rule).await?)).await
}

pub async fn create(visit: Visit, Path(provider_id): Path<u64>) -> Result {
    save(&visit, provider_id, None).await
}

pub async fn change(visit: Visit, Path(id): Path<u64>) -> Result {
    let provider_id = read_rule(&visit, id).await?.provider_id;
    save(&visit, provider_id, Some(id)).await
}

async fn save(visit: &Visit, provider_id: u64, id: Option<u64>) -> Result {
    match send(visit, provider_id, id).await {
        Ok(response) => Ok(response),
        Err(error) => render_form(visit, provider_id, id, &Form::refused(&visit.form, error)?).await,
    }
}

async fn send(visit: &Visit, provider_id: u64, id: Option<u64>) -> Result {
    let (group_id, role) = group_and_role(visit)?;
    let claims = parse_claims(&visit.form.lines("claims"))?;

    let fields = SignInRuleSpec { provider_id, claims, group_id, role };
    match id {
        Some(id) => {
            Form::check_current(&visit.form, &values(visit, &read_rule(visit, id).await?).await?)?;
            visit.api.call(v1::REPLACE_SIGN_IN_RULE.id(id).fields(&fields)).await?
        }
        None => visit.api.call(v1::CREATE_SIGN_IN_RULE.fields(&fields)).await?,
    };
    visit.done(&providers::address(provider_id), "Saved the sign-in rule.")
}

pub async fn delete(visit: Visit, Path(id): Path<u64>) -> Result {
    let rule = read_rule(&visit, id).await?;
    let back = providers::address(rule.provider_id);

    let claims = format::list(&write_claims(&rule.claims));
    let question = Question::new(
        "Delete the sign-in rule?",
        format!("Tokens with {claims} will be refused, unless another rule accepts them."),
        &back,
    );
    let notice = format!("Deleted the rule for {claims}.");
    visit.ask_and_call(question, v1::DELETE_SIGN_IN_RULE.id(id), &back, &notice).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_one_claim() {
        for (text, expected) in [
            ("ref=main\nproject_path = a/**", Ok("project_path = a/**\nref = main")),
            ("https://a.example/?x=y = b=c", Ok("https://a.example/?x=y = b=c")),
            ("ref = main\nref", Err("line 2 must have the form “name = pattern”")),
            ("ref = a\nref = b", Err("line 2 repeats a claim; add a separate rule for each value")),
        ] {
            let parsed = parse_claims(&text.lines().map(str::to_owned).collect::<Vec<_>>());
            let found = parsed.map(|claims| write_claims(&claims).join("\n")).map_err(|error| error.message);
            assert_eq!(found, expected.map(str::to_owned).map_err(str::to_owned));
        }
    }
}
