//! The pages that list the identity providers and show one of them, with the rules that map token claims to roles.

use askama::Template;
use axum::extract::Path;
use roadstead_api::endpoints::Endpoint;
use roadstead_api::{IdentityProvider, IdentityProviderSpec, SignInRule, v1};

use super::frame::{Headline, PROVIDERS};
use super::grant::Groups;
use crate::components::{Form, Pager, Question, Sign, State};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::counted;
use crate::visit::Visit;

const KINDS: &[(&str, &str)] = &[
    ("gitlab", "GitLab CI"),
    ("github", "GitHub Actions"),
    ("kubernetes", "Kubernetes service accounts"),
    ("generic", "Other OpenID Connect provider"),
];

pub fn address(id: u64) -> String {
    format!("{}/{id}", PROVIDERS.path)
}

pub async fn read(visit: &Visit, id: u64) -> Result<IdentityProvider> {
    visit.api.call(v1::SHOW_IDENTITY_PROVIDER.id(id)).await
}

async fn read_rules(visit: &Visit) -> Result<Vec<SignInRule>> {
    visit.api.call(v1::LIST_SIGN_IN_RULES).await
}

fn count_rules(rules: &[SignInRule], provider: u64) -> u64 {
    rules.iter().filter(|rule| rule.settings.provider_id == provider).count() as u64
}

#[derive(Template)]
#[template(path = "settings/providers.html")]
struct ProvidersPage<'a> {
    headline: Headline,
    providers: Vec<ProviderRow>,
    rows: Pager,
    form: &'a Form,
}

struct ProviderRow {
    id: u64,
    name: String,
    issuer: String,
    rules: u64,
}

#[derive(Template)]
#[template(path = "settings/provider.html")]
struct ProviderPage<'a> {
    headline: Headline,
    id: u64,
    rules: Vec<SignInRule>,
    rows: Pager,
    groups: Groups,
    form: &'a Form,
}

pub async fn show_all(visit: Visit) -> Result {
    list(&visit, &Form::new(Fields::of("audience", &visit.base_url))).await
}

async fn list(visit: &Visit, form: &Form) -> Result {
    let rules = read_rules(visit).await?;
    let providers = visit.api.call(v1::LIST_IDENTITY_PROVIDERS).await?;

    let row = |IdentityProvider { id, settings, .. }| ProviderRow {
        id,
        name: settings.name,
        issuer: settings.issuer,
        rules: count_rules(&rules, id),
    };
    let providers: Vec<ProviderRow> = providers.into_iter().map(row).collect();

    let rows = Pager::page(PROVIDERS.path, &visit.query, "providers", providers.len());
    let page = ProvidersPage { headline: headline(&providers), providers, rows, form };
    PROVIDERS.frame(visit).await.form_page(form, &page)
}

fn headline(providers: &[ProviderRow]) -> Headline {
    let headline = Headline::new(
        "Identity providers",
        "An OpenID Connect provider lets CI jobs and pods log in without a stored secret. People can use it for single \
         sign-on once you add the [oidc] section to the server configuration.",
    );
    match providers.iter().filter(|provider| provider.rules == 0).count() {
        0 => headline,
        count => headline.with_badge(Sign::Warn, format!("{count} without rules")),
    }
}

fn values(provider: &IdentityProvider) -> Fields {
    let IdentityProviderSpec { name, kind, issuer, audience, jwks_url } = &provider.settings;
    let values = Fields::of("name", name).with("kind", kind).with("issuer", issuer);
    values.with("audience", audience).with("jwks_url", jwks_url.as_deref().unwrap_or_default())
}

pub async fn show_one(visit: Visit, Path(id): Path<u64>) -> Result {
    let provider = read(&visit, id).await?;
    provider_page(&visit, &provider, &Form::editing(values(&provider))).await
}

async fn provider_page(visit: &Visit, provider: &IdentityProvider, form: &Form) -> Result {
    let IdentityProvider { id, settings, .. } = provider;
    let mut rules = read_rules(visit).await?;
    rules.retain(|rule| rule.settings.provider_id == *id);

    let detail = format!(
        "Tokens must have the issuer {} and the audience {}, and match a sign-in rule.",
        settings.issuer, settings.audience
    );
    let headline = Headline::new(&settings.name, detail);
    let headline = match rules.len() as u64 {
        0 => headline.with_badge(Sign::Warn, "No rules"),
        count => headline.with_badge(Sign::Well, counted(count, "rule")),
    };

    let groups = Groups::read(visit).await?;
    let rows = Pager::page(&address(*id), &visit.query, "rules", rules.len());
    let page = ProviderPage { headline, id: *id, rules, rows, groups, form };
    PROVIDERS.frame(visit).await.form_page(form, &page)
}

async fn save_provider(
    visit: &Visit,
    endpoint: Endpoint<(), IdentityProviderSpec, IdentityProvider>,
) -> Result<IdentityProvider> {
    let form = &visit.form;
    let fields = IdentityProviderSpec {
        name: form.text("name").to_owned(),
        kind: form.parsed("kind").ok_or_else(|| PageError::field("kind", "is unknown"))?,
        issuer: form.text("issuer").to_owned(),
        audience: form.text("audience").to_owned(),
        jwks_url: form.optional("jwks_url"),
    };
    visit.api.call(endpoint.fields(&fields)).await
}

pub async fn create(visit: Visit) -> Result {
    match save_provider(&visit, v1::CREATE_IDENTITY_PROVIDER).await {
        Ok(provider) => visit.done(&address(provider.id), format!("Added “{}”.", provider.settings.name)),
        Err(error) => list(&visit, &Form::refused(&visit.form, error)?).await,
    }
}

pub async fn change(visit: Visit, Path(id): Path<u64>) -> Result {
    let stored = read(&visit, id).await?;
    let saved = async {
        Form::check_current(&visit.form, &values(&stored))?;
        save_provider(&visit, v1::REPLACE_IDENTITY_PROVIDER.id(id)).await
    };
    match saved.await {
        Ok(provider) => visit.done(&address(id), format!("Saved “{}”.", provider.settings.name)),
        Err(error) => provider_page(&visit, &stored, &Form::refused(&visit.form, error)?).await,
    }
}

pub async fn delete(visit: Visit, Path(id): Path<u64>) -> Result {
    let name = read(&visit, id).await?.settings.name;
    let rules = count_rules(&read_rules(&visit).await?, id);

    let question = if rules == 0 {
        Question::new(format!("Delete “{name}”?"), "It has no sign-in rules, so no pulls are affected.", address(id))
    } else {
        let consequence = format!(
            "This also deletes its {}. Pulls with tokens from this provider will fail.",
            counted(rules, "sign-in rule")
        );
        Question::new(format!("Delete “{name}”?"), consequence, address(id)).must_type(&name)
    };

    let notice = format!("Deleted “{name}”.");
    visit.ask_and_call(question, v1::DELETE_IDENTITY_PROVIDER.id(id), PROVIDERS.path, &notice).await
}

#[cfg(test)]
mod tests {
    use roadstead_api::IdentityProviderKind;

    use super::*;

    #[test]
    fn the_badge_counts_the_providers_without_rules() {
        let row = |rules: &u64| ProviderRow { id: 1, name: "GitHub".to_owned(), issuer: String::new(), rules: *rules };
        for (rules, expected) in [(&[][..], None), (&[2, 1], None), (&[2, 0], Some("1 without rules"))] {
            assert_eq!(headline(&rules.iter().map(row).collect::<Vec<_>>()).status(), expected);
        }
    }

    #[test]
    fn the_form_offers_every_kind() {
        assert!(IdentityProviderKind::ALL.iter().all(|kind| KINDS.iter().any(|(name, _)| *name == kind.name())));
    }
}
