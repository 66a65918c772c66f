//! Identity providers, sign-in rules and the GitLab instance.

use roadstead_proto::configuration::gitlab_project_rules::ProjectRules;
use roadstead_proto::configuration::identity_provider::{
    GitLabInstance, IdentityProvider, ProviderSettings, SignInRule, SignInRuleSettings, WebUrl,
};
use roadstead_proto::configuration::registry::{IdentityProviderId, SignInRuleId};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::time::Timestamp;

use super::size_limit;
use crate::table::GITLAB;
use crate::{ApplyError, Context};

fn provider(context: &Context<'_>, id: IdentityProviderId) -> Result<IdentityProvider, ApplyError> {
    Ok(context.find(id)?.ok_or(Refusal::NoIdentityProvider(id))?)
}

pub(crate) fn put_provider(
    context: &mut Context<'_>,
    id: Option<IdentityProviderId>,
    settings: &ProviderSettings,
    at_most: usize,
) -> Result<Outcome, ApplyError> {
    let before = id.map(|id| provider(context, id)).transpose()?;
    let mut others: Vec<IdentityProvider> = context.all()?;
    others.retain(|other| Some(other.id) != id);
    if others.iter().any(|other| other.settings.name == settings.name) {
        return Err(Refusal::NameTaken.into());
    }

    let now = context.counters.now;
    let (id, created_at) = match &before {
        Some(before) => (before.id, before.created_at),
        None if others.len() >= at_most => return Err(Refusal::TooManyIdentityProviders(at_most).into()),
        None => {
            context.counters.last_identity_provider += 1;
            (IdentityProviderId(context.counters.last_identity_provider), now)
        }
    };

    let provider = IdentityProvider { id, settings: settings.clone(), created_at, updated_at: now };
    size_limit::check(context, None, before.as_ref(), &provider)?;
    context.store(&provider)?;

    let proof =
        |settings: &ProviderSettings| (settings.issuer.clone(), settings.audience.clone(), settings.jwks.clone());
    if before.is_some_and(|before| proof(&before.settings) != proof(settings)) {
        let rules: Vec<SignInRule> = context.all()?;
        for rule in rules.into_iter().filter(|rule| rule.settings.provider == id) {
            context.store(&SignInRule { admission: context.revision, ..rule })?;
        }
    }

    context.configuration_changed();
    Ok(Outcome::IdentityProviderPut(id))
}

pub(crate) fn delete_provider(context: &mut Context<'_>, id: IdentityProviderId) -> Result<Outcome, ApplyError> {
    provider(context, id)?;
    for rule in context.all::<SignInRule>()? {
        if rule.settings.provider == id {
            context.delete::<SignInRule>(rule.id)?;
        }
    }
    context.delete::<IdentityProvider>(id)?;
    context.configuration_changed();
    Ok(Outcome::Done)
}

fn rule(context: &Context<'_>, id: SignInRuleId) -> Result<SignInRule, ApplyError> {
    Ok(context.find(id)?.ok_or(Refusal::NoSignInRule(id))?)
}

pub(crate) fn put_rule(
    context: &mut Context<'_>,
    id: Option<SignInRuleId>,
    settings: &SignInRuleSettings,
    at_most: usize,
) -> Result<Outcome, ApplyError> {
    let before = id.map(|id| rule(context, id)).transpose()?;
    provider(context, settings.provider)?;
    context.group(settings.group)?;

    let others: Vec<SignInRule> = context.all()?;
    let has_same_provider = |other: &&SignInRule| other.settings.provider == settings.provider && Some(other.id) != id;
    if others.iter().filter(has_same_provider).count() >= at_most {
        return Err(Refusal::TooManySignInRules(at_most).into());
    }

    let now = context.counters.now;
    let (id, created_at) = match &before {
        Some(before) => (before.id, before.created_at),
        None => {
            context.counters.last_sign_in_rule += 1;
            (SignInRuleId(context.counters.last_sign_in_rule), now)
        }
    };

    let is_same = |before: &&SignInRule| {
        (before.settings.provider, &before.settings.claims) == (settings.provider, &settings.claims)
    };
    let admission = before.as_ref().filter(is_same).map_or(context.revision, |before| before.admission);

    let rule = SignInRule { id, settings: settings.clone(), admission, created_at, updated_at: now };
    size_limit::check(context, None, before.as_ref(), &rule)?;
    context.store_change(&rule)?;
    Ok(Outcome::SignInRulePut(id))
}

pub(crate) fn delete_rule(context: &mut Context<'_>, id: SignInRuleId) -> Result<Outcome, ApplyError> {
    rule(context, id)?;
    context.delete::<SignInRule>(id)?;
    context.configuration_changed();
    Ok(Outcome::Done)
}

pub(crate) fn put_gitlab(context: &mut Context<'_>, url: &WebUrl, rules: &ProjectRules) -> Result<Outcome, ApplyError> {
    for rule in rules.as_slice() {
        context.group(rule.group)?;
    }

    let before = GITLAB.get(context.rows, ())?;
    let admission =
        before.as_ref().filter(|before| before.url == *url).map_or(context.revision, |before| before.admission);

    // Clients compare this time to detect concurrent changes, so it differs even within one millisecond.
    let earliest = before.as_ref().map_or(0, |before| before.updated_at.0.saturating_add(1));
    let updated_at = context.counters.now.max(Timestamp(earliest));
    let instance = GitLabInstance { url: url.clone(), rules: rules.clone(), admission, updated_at };

    size_limit::check(context, None, before.as_ref(), &instance)?;
    GITLAB.put(context.rows, (), &instance)?;
    context.configuration_changed();
    Ok(Outcome::Done)
}

pub(crate) fn delete_gitlab(context: &mut Context<'_>) -> Result<Outcome, ApplyError> {
    if GITLAB.contains(context.rows, ())? {
        GITLAB.delete(context.rows, ())?;
        context.configuration_changed();
    }
    Ok(Outcome::Done)
}
