//! The handlers that read and change the image rules of an upstream, and change those of a registry.

use roadstead_api::{Rule, RuleChange, RuleList, v1};
use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::rule::{self as domain, Effect, RegistryRules, RulesError};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::day::Day;
use roadstead_proto::metadata::command::{Command, UpdateRegistry};
use roadstead_proto::time::Timestamp;

use crate::audited_changes::rule_changes;
use crate::call::{Call, ChangeOptions, check_unchanged};
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;
use crate::v4::upstreams::{CHANGE_TRIES_MAX, amend};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_RULES, show),
        Route::with(v1::REPLACE_RULES, replace),
        Route::with(v1::CHANGE_REGISTRY_RULES, change),
    ]
}

async fn show(call: Call) -> Result<Reply, ApiError> {
    let upstream = call.upstream_in_path().await?;
    Reply::json(&Rule::list(&upstream.settings.rules))
}

async fn replace(call: Call, RuleList { rules, if_updated_at }: RuleList) -> Result<Reply, ApiError> {
    let upstream = call.upstream_in_path().await?;
    let rules = Rule::parse(&rules).map_err(|error| ApiError::field("rules", error))?;
    let attempt = Command::UpdateUpstream { id: upstream.id, settings: upstream.settings.clone(), if_updated_at: None };
    call.refuse_if_changed(&attempt, if_updated_at.as_ref(), Some(upstream.updated_at)).await?;
    let with_rules = |upstream: &Upstream| {
        // After a conflict with a concurrent change, `amend` calls this closure again with the newer upstream. The
        // client's `if_updated_at` must then be checked again. A failure is not written to the audit log, because the
        // conflict is already there.
        check_unchanged(if_updated_at.as_ref(), Some(upstream.updated_at))?;
        let mut settings = upstream.settings.clone();
        settings.rules = rules.clone();
        Ok(settings)
    };
    let (upstream, _) = amend(&call, upstream, with_rules).await?;
    Reply::json(&Rule::list(&upstream.settings.rules))
}

/// Adds and removes rules of a registry. Retries if another client has changed the rules at the same time.
async fn change(call: Call, change: RuleChange) -> Result<Reply, ApiError> {
    for _ in 0..CHANGE_TRIES_MAX {
        let registry = call.registry_in_path().await?;
        let before = registry.rules.to_vec();
        let rules = changed(&before, &change, call.common.clock.now())?;
        let changes = rule_changes(&before, &rules.to_vec());
        let update = UpdateRegistry {
            rules: Some(rules.clone()),
            if_rules: Some(registry.rules),
            ..UpdateRegistry::of(registry.id)
        };
        match call
            .change_with(Command::UpdateRegistry(update), ChangeOptions { rules: changes, ..Default::default() })
            .await
        {
            Err(ApiError::Changed) => {}
            result => return result.and_then(|_| Reply::json(&Rule::of_registry(&rules))),
        }
    }
    Err(ApiError::Changed)
}

/// Returns the rules with `change` applied. Expired `pin` and `release` rules are dropped, so that they do not count
/// towards the limit on the number of rules.
fn changed(before: &[domain::Rule], change: &RuleChange, now: Timestamp) -> Result<RegistryRules, ApiError> {
    let mut rules = before.to_vec();
    for text in &change.remove {
        let text = text
            .parse::<domain::Rule>()
            .map_err(|error| ApiError::field("remove", format_args!("has a text that {error}")))?
            .to_string();
        let absent = || ApiError::field("remove", format_args!("names a rule that the registry does not have: {text}"));
        rules.remove(rules.iter().position(|rule| rule.to_string() == text).ok_or_else(absent)?);
    }
    rules.retain(|rule| !(matches!(rule.effect, Effect::Pin | Effect::Release) && rule.has_ended(now)));
    for mut rule in Rule::parse_for_registry(&change.add).map_err(|error| ApiError::field("add", error))?.to_vec() {
        if rule.has_ended(now) {
            return Err(ApiError::field("add", "has a rule whose end (until) has passed"));
        }
        if rule.effect == Effect::Release && rule.until.or(rule.from).is_none() {
            let longest = rules.iter().filter_map(|other| other.delay).max().unwrap_or_default();
            rule.until = Some(Day::of(now.after(longest)).after(1).start());
        }
        rules.retain(|other| !other.has_subject_of(&rule));
        rules.push(rule);
    }
    RegistryRules::new(rules).map_err(|error: RulesError| ApiError::field("rules", error))
}
