//! Fills in the audit record of a configuration change: the object's name, and the old and new value of each changed
//! field. Does no I/O.
//!
//! The values come from comparing the configuration before and after the change. The configuration contains no
//! unencrypted secret. If two changes of one object overlap, each record may also show the other change's values.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Deref;

use roadstead_api::{self as api, FieldChange, HIDDEN, ObjectLine};
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::decision::DecisionKind;
use roadstead_proto::configuration::registry::{GroupId, Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::{Effect, Rule};
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::text::abbreviated;
use serde_json::{Value, json};

use crate::audited_changes::{AuditedChange, rule_changes};

/// Longest value in a record, in characters.
const VALUE_MAX: usize = limits::DESCRIPTION_MAX;

/// These settings of registries and upstreams have no effect on access to images. A change of any other setting is
/// marked in the audit log as affecting access.
const NO_ACCESS_FIELDS: [&str; 9] = [
    "description",
    "ttl_seconds",
    "stale_if_error_seconds",
    "hardened",
    "counterparts",
    "warm_up_images",
    "warm_up_platforms",
    "warm_up_every_hours",
    "warm_up_pulled_days",
];

/// A configuration, prepared for any number of records.
pub(super) struct Settings<'a> {
    configuration: &'a Configuration,
    /// How many upstreams of a group have each name.
    namesakes: HashMap<(GroupId, &'a str), usize>,
}

impl<'a> Settings<'a> {
    pub(super) fn of(configuration: &'a Configuration) -> Self {
        let mut namesakes = HashMap::new();
        for upstream in configuration.configured_upstreams() {
            *namesakes.entry((upstream.group, upstream.settings.name.as_str())).or_default() += 1;
        }
        Self { configuration, namesakes }
    }
}

impl Deref for Settings<'_> {
    type Target = Configuration;

    fn deref(&self) -> &Configuration {
        self.configuration
    }
}

/// Whether a command of this kind can change the clients' access to images. [`complete`] refines the result if the old
/// and new values are known.
pub(super) fn may_change_access(command: &Command) -> bool {
    !matches!(
        command,
        Command::PurgeRegistry(_)
            | Command::PurgeUpstream(_)
            | Command::PurgeEntry(_)
            | Command::CreateCleanupPolicy { .. }
            | Command::UpdateCleanupPolicy(_)
            | Command::DeleteCleanupPolicy(_)
    )
}

/// Whether a command only recalls digests or adds `deny` rules. Such a response to an incident is never refused for lack
/// of room in the audit log.
pub(super) fn only_blocks(command: &Command, snapshot: &Snapshot) -> bool {
    match command {
        Command::ChangeDecisions { add, remove, .. } => {
            remove.is_empty() && add.iter().all(|decision| decision.kind == DecisionKind::Recalled)
        }
        Command::ChangeRules { rules, unpinned, if_rules, .. } => {
            unpinned.to_vec().is_empty() && only_adds_denials(&if_rules.to_vec(), &rules.to_vec())
        }
        Command::UpdateUpstream { id, settings, .. } => snapshot.owned_upstream(*id).is_some_and(|view| {
            let old = &view.upstream.settings;
            *old == UpstreamSettings { rules: old.rules.clone(), ..settings.clone() }
                && only_adds_denials(old.rules.as_slice(), settings.rules.as_slice())
        }),
        _ => false,
    }
}

fn only_adds_denials(old: &[Rule], new: &[Rule]) -> bool {
    let [old, new] = [old, new].map(HashSet::<_>::from_iter);
    new.len() > old.len() && new.is_superset(&old) && new.difference(&old).all(|rule| rule.effect == Effect::Deny)
}

/// Adds names and the old and new values to `change`. `after` is `None` if the change failed or was refused.
pub(super) fn complete(
    change: &mut AuditedChange,
    command: &Command,
    before: &Settings<'_>,
    after: Option<&Settings<'_>>,
) {
    change.related = related(command, before).unwrap_or_default();

    let old = settings(change, before).unwrap_or_default();
    let new = after.and_then(|after| settings(change, after)).unwrap_or_default();
    let name = old["name"].as_str().or(new["name"].as_str()).map(str::to_owned);
    change.object.name = change.object.name.take().or(name);

    // If a sign-in rule moves to another group, its audit record shows settings of both groups. The record is therefore
    // assigned to no group, so that only admins can read it.
    if old["group"].is_string() && new["group"].is_string() && old["group"] != new["group"] {
        change.group = None;
    }

    change.values = after.map(|after| {
        let mut values = differences(&old, &new);
        values.extend(password(&change.object, before, after));
        values
    });

    // For a group or an upstream, the added and removed rules are computed again from the stored configuration.
    // Another client may have changed the rules after the request handler read them.
    if let Some(values) = &change.values
        && let Some(mut old) = rules(&change.object, before)
        && let Some(mut new) = after.and_then(|after| rules(&change.object, after))
    {
        change.rules = rule_changes(&old, &new);
        for rules in [&mut old, &mut new] {
            rules.retain(|rule| rule.effect != Effect::Warn);
        }
        let is_access = |value: &FieldChange| {
            !["rules", "filters"].contains(&&*value.field) && !NO_ACCESS_FIELDS.contains(&&*value.field)
        };
        change.changes_access &= old != new || values.iter().any(is_access);
    }
}

fn rules(object: &ObjectLine, all: &Configuration) -> Option<Vec<Rule>> {
    let id = object.id?;
    match object.kind.as_str() {
        "group" => Some(all.groups.iter().find(|group| group.id.0 == id)?.rules.to_vec()),
        "upstream" => Some(all.upstream(UpstreamId(id))?.settings.rules.as_slice().to_vec()),
        _ => None,
    }
}

fn related(command: &Command, all: &Settings<'_>) -> Option<Vec<ObjectLine>> {
    let (registry, upstream) = match command {
        Command::Link { registry, upstream, .. } => (*registry, Some(*upstream)),
        Command::CreateUpstream { registry, .. } => (*registry, None),
        Command::MoveLink { id, .. } | Command::Unlink(id) => {
            let link = all.links.iter().find(|link| link.id == *id)?;
            (link.registry, Some(link.upstream))
        }
        _ => return None,
    };
    linked_objects(all, registry, upstream)
}

/// The upstream and the registry that a change of a link is about.
pub(super) fn linked_objects(
    all: &Settings<'_>,
    registry: RegistryId,
    upstream: Option<UpstreamId>,
) -> Option<Vec<ObjectLine>> {
    let registry = all.registry(registry)?;
    let object = |kind: &str, id, name| ObjectLine { kind: kind.to_owned(), id: Some(id), name };
    let upstream = upstream.map(|id| object("upstream", id.0, upstream_name(all, registry, id)));
    Some(upstream.into_iter().chain([object("registry", registry.id.0, Some(registry.name.clone()))]).collect())
}

pub(super) fn group_path(all: &Configuration, id: GroupId) -> Option<&str> {
    all.groups.iter().find(|group| group.id == id).map(|group| group.path.as_str())
}

/// The name of an upstream in an audit record. It is `group/name` if the upstream belongs to another group than the
/// registry. If the name is not unique in its group, the ID is appended.
fn upstream_name(all: &Settings<'_>, registry: &Registry, id: UpstreamId) -> Option<String> {
    let upstream = all.upstream(id)?;
    let mut name = upstream.settings.name.clone();
    if all.namesakes.get(&(upstream.group, upstream.settings.name.as_str())) > Some(&1) {
        name = format!("{name} ({id})");
    }

    if upstream.group == registry.group {
        return Some(name);
    }
    let owner = group_path(all, upstream.group)?;
    Some(format!("{owner}/{name}"))
}

fn lookup_order(all: &Settings<'_>, registry: &Registry) -> Vec<String> {
    all.configured_links_of(registry.id).filter_map(|link| upstream_name(all, registry, link.upstream)).collect()
}

fn texts(items: &[impl ToString]) -> Value {
    items.iter().map(ToString::to_string).collect()
}

/// The settings of the changed object, keyed by their names in the API. `None` if the object does not exist or has no
/// settings.
fn settings(change: &AuditedChange, all: &Settings<'_>) -> Option<Value> {
    let id = change.object.id;
    Some(match change.object.kind.as_str() {
        "group" => {
            let group = all.groups.iter().find(|group| Some(group.id.0) == id)?;
            let teams = api::Teams::from(group)
                .teams
                .into_iter()
                .map(|(name, members)| format!("{name} = {}", members.join(" ")));
            json!({ "name": group.path, "rules": texts(&group.rules.to_vec()), "teams": teams.collect::<Value>() })
        }
        "link" => {
            let registry = RegistryId(change.related.last()?.id?);
            json!({ "upstreams": lookup_order(all, all.registry(registry)?) })
        }
        "registry" => registry_settings(all, all.registry(RegistryId(id?))?),
        "upstream" => upstream_settings(all.upstream(UpstreamId(id?))?),
        "token" => {
            let token = api::Token::new(all.tokens.iter().find(|token| Some(token.id.0) == id)?, None);
            let group = group_path(all, GroupId(token.group_id));
            json!({ "name": token.name, "group": group, "role": token.role, "check": token.check,
                "all_groups": token.all_groups.then_some(true), "expires_at": token.expires_at,
                "previous_expires_at": token.previous_expires_at })
        }
        "identity_provider" => {
            let provider = all.identity_providers.iter().find(|provider| Some(provider.id.0) == id)?;
            let mut settings = json!(api::IdentityProviderSpec::from(&provider.settings));
            if let Some((url, _query)) = settings["jwks_url"].as_str().and_then(|url| url.split_once('?')) {
                settings["jwks_url"] = json!(format!("{url}?{HIDDEN}"));
            }
            settings
        }
        "sign_in_rule" => {
            let rule = all.sign_in_rules.iter().find(|rule| Some(rule.id.0) == id)?;
            let provider = all.identity_providers.iter().find(|provider| provider.id == rule.settings.provider)?;
            let api::SignInRuleSpec { claims, role, .. } = api::SignInRule::from(rule).settings;
            let claims: Vec<_> = claims.iter().map(|(name, value)| format!("{name}={value}")).collect();
            let group = group_path(all, rule.settings.group);
            json!({ "provider": provider.settings.name.as_str(), "claims": claims, "group": group, "role": role })
        }
        "webhook" => {
            let group = all.groups.iter().find(|group| Some(group.id) == change.group)?;
            let webhook = group.webhooks.iter().find(|webhook| Some(&webhook.name) == change.object.name.as_ref())?;
            json!({ "host": webhook.host, "teams": webhook.teams.iter().map(|team| team.as_str()).collect::<Value>() })
        }
        "gitlab" => json!({ "url": all.gitlab.as_ref()?.url.as_str() }),
        "cleanup_policy" => {
            let policy = all.cleanup_policies.iter().find(|policy| Some(policy.group) == change.group)?;
            json!({
                "name": group_path(all, policy.group),
                "enabled": policy.settings.enabled,
                "keep_n_days_after_download": policy.settings.keep.days(),
                "cadence": policy.settings.cadence.days(),
                "notify_on_success": policy.settings.notify_on_success,
                "notify_on_failure": policy.settings.notify_on_failure,
            })
        }
        _ => return None,
    })
}

fn registry_settings(all: &Settings<'_>, registry: &Registry) -> Value {
    let warm_up = json!(registry.warm_up.as_ref().map(api::ScheduledWarmUp::from));
    json!({
        "name": registry.name,
        "group": group_path(all, registry.group),
        "description": registry.description,
        "prefix": registry.pull_prefix(),
        "anonymous_pull": registry.anonymous_pull,
        "official_images": registry.official_images,
        "auto_upstreams": registry.auto_upstreams.then_some(true),
        "removed_hosts": texts(&registry.removed_hosts),
        "upstreams": lookup_order(all, registry),
        "warm_up_images": warm_up["images"],
        "warm_up_platforms": warm_up["platforms"],
        "warm_up_every_hours": warm_up["every_hours"],
        "warm_up_pulled_days": warm_up["pulled_days"],
    })
}

fn upstream_settings(stored: &Upstream) -> Value {
    let upstream = api::FullUpstream::from(stored);
    let all = json!(upstream);
    let names = api::spec::upstream_settings().map(|field| field.name.as_str()).chain(["name", "url"]);
    let mut settings: Value = names.map(|name| (name, all[name].clone())).collect();

    settings["username"] = json!(upstream.common.username.as_deref().map(abbreviated));
    settings["ca"] = json!(upstream.ca.as_ref().map(|pem| Digest::sha256(pem.as_bytes()).to_string()));
    settings["filters"] = texts(&upstream.filters);
    settings["unapproved_hosts"] = texts(&stored.unapproved_hosts());
    settings
}

/// Removes the middle of a long user name, because it may be an access token that was typed into the wrong field.
fn without_middle(name: &str) -> String {
    const WHOLE_UP_TO: usize = 24;
    const END: usize = 6;
    match name.chars().count() {
        ..=WHOLE_UP_TO => name.to_owned(),
        length => name.chars().take(END).chain(['…']).chain(name.chars().skip(length - END)).collect(),
    }
}

/// Returns the audit entry for a changed upstream password, with the values hidden. A change of only the user name is
/// reported as a changed password too, because stored credentials can only be compared as a whole.
fn password(object: &ObjectLine, before: &Configuration, after: &Configuration) -> Option<FieldChange> {
    if object.kind != "upstream" {
        return None;
    }

    let id = UpstreamId(object.id?);
    let [old, new] = [before, after].map(|all| all.upstream(id)?.settings.credentials.as_ref());
    let is_same = match (old, new) {
        (Some(old), Some(new)) => old.is_same_pair(new),
        _ => old == new,
    };

    let [old, new] = [old, new].map(|credentials| credentials.map(|_| HIDDEN.to_owned()));
    (!is_same).then(|| FieldChange { field: "password".to_owned(), old, new })
}

/// Lists the fields that differ between two JSON objects. `old` is null for a created object, and `new` is null for a
/// deleted one. In these two cases, the field `name` and all fields that are `false` are left out.
fn differences(old: &Value, new: &Value) -> Vec<FieldChange> {
    let is_whole = old.is_null() || new.is_null();
    let fields: BTreeSet<&String> =
        [old, new].into_iter().filter_map(Value::as_object).flat_map(|map| map.keys()).collect();

    let difference = |field: &String| {
        let (old, new) = (&old[field], &new[field]);
        if old == new || (is_whole && (field == "name" || *old == false || *new == false)) {
            return None;
        }

        let shown = |text: String| if field == "username" { without_middle(&text) } else { text };
        let change =
            FieldChange { field: field.clone(), old: text(old, new).map(shown), new: text(new, old).map(shown) };
        (change.old.is_some() || change.new.is_some()).then_some(change)
    };
    fields.into_iter().filter_map(difference).collect()
}

/// Formats `value` for an audit record. If `value` is a list and is too long, the items that also occur in `other` are
/// left out.
fn text(value: &Value, other: &Value) -> Option<String> {
    let text = match (value, other) {
        (Value::Null, _) => return None,
        (Value::String(text), _) => text.clone(),
        (Value::Array(items), Value::Array(others)) if value.to_string().len() > VALUE_MAX => {
            let others: HashSet<&str> = others.iter().filter_map(Value::as_str).collect();
            let own = items.iter().filter_map(Value::as_str).filter(|item| !others.contains(item));
            own.chain(["…"]).collect::<Vec<_>>().join(", ")
        }
        (Value::Array(items), _) => items.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(", "),
        _ => value.to_string(),
    };
    (!text.is_empty()).then(|| cut(&text))
}

/// Truncates a text to the maximum length of a value in an audit record.
pub(super) fn cut(text: &str) -> String {
    match text.char_indices().nth(VALUE_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_access_token_in_place_of_the_user_name_is_cut() {
        let [old, new] =
            ["robot$platform+ci", "dckr_pat_AbCdEfGhIjKlMnOpQrStUvWxYz0"].map(|name| json!({ "username": name }));
        assert_eq!(
            json!(differences(&old, &new)),
            json!([{ "field": "username", "old": "robot$platform+ci", "new": "dckr_p…vWxYz0" }])
        );
    }

    #[test]
    fn a_long_list_shows_the_items_that_differ() {
        let list = |last: u32| json!({ "owns": texts(&(0..900).chain([last]).collect::<Vec<_>>()) });
        let found = json!(differences(&list(1000), &list(2000)));
        assert_eq!(found, json!([{ "field": "owns", "old": "1000, …", "new": "2000, …" }]));
    }
}
