//! Renders the server's configuration as a file for `roadstead apply`. Applying that file changes nothing.

use std::fmt::Write as _;

use anyhow::{Result, bail};
use roadstead_api::spec::upstream_settings;
use roadstead_api::{FullRegistry, FullUpstream, GroupName, Rule, Webhook};
use roadstead_cli_common::upstream_table::written_value;
use serde_json::{Value, json};
use toml_writer::{ToTomlValue as _, TomlStringBuilder};

use super::server_state::{ServerState, SignIn};
use crate::error::ClientError;
use crate::find::Named as _;

const HEAD: &str = "\
# Exported by `roadstead export` for `roadstead apply`. Settings that the file omits are left unchanged.
# Tokens and secrets are not exported. To send a password or a webhook address, name the variable or file that holds it.
";

/// Renders the objects of all groups, or of one group. Fails if two upstreams of a group have the same name, because
/// `apply` identifies objects by name.
pub(crate) fn file(actual: &ServerState, group: Option<u64>) -> Result<String> {
    let mut text = HEAD.to_owned();
    // The server also lists upstreams that other groups share with the caller's group. These are not exported.
    let of_group = |other: u64| group.or(actual.confined_to).is_none_or(|group| group == other);

    // `apply` creates upstreams in the order in which registries list them, so their IDs differ between servers.
    let mut upstreams: Vec<&FullUpstream> = actual.upstreams.iter().filter(|one| of_group(one.group())).collect();
    upstreams.sort_by_cached_key(|one| (actual.path(one.group()), one.name().to_owned()));

    let has_same_name =
        |[first, second]: &&[&FullUpstream; 2]| (first.group(), first.name()) == (second.group(), second.name());
    if let Some([first, second]) = upstreams.array_windows().find(has_same_name) {
        let object = actual.object("upstream", &first.group().to_string(), first.name());
        bail!(ClientError::Ambiguous { object, first: first.id(), second: second.id() });
    }
    for current in upstreams {
        upstream(&mut text, current, group_key(actual, current.group()).as_deref());
    }

    for current in actual.registries.iter().filter(|current| of_group(current.group())) {
        let upstreams = current.registry_upstreams.iter().filter_map(|link| actual.upstream(link.upstream_id));
        let names: Vec<String> = upstreams
            .map(|upstream| match quoted(upstream.name()) {
                name if upstream.group() == current.group() => name,
                name => format!("{{ group = {}, name = {name} }}", quoted(&actual.path(upstream.group()))),
            })
            .collect();
        registry(&mut text, current, &names, group_key(actual, current.group()).as_deref());
        if let Some(warm_up) = actual.warm_ups.get(&current.id()) {
            dotted_keys(&mut text, "warm_up", &json!(warm_up));
        }
    }

    for (id, own) in actual.rules.iter().filter(|(id, _)| of_group(**id)) {
        let _ = writeln!(text, "\n[[group]]\npath = {}\nrules = {}", quoted(&actual.path(*id)), rules(own));
        for (name, members) in actual.teams.get(id).iter().flat_map(|all| &all.teams) {
            let _ = writeln!(text, "teams.{} = {}", quoted(name), inline(&members.clone().into()));
        }
        if let Some(policy) = actual.cleanup_policies.get(id) {
            dotted_keys(&mut text, "cleanup_policy", &json!(policy));
        }
    }

    for (id, webhooks) in actual.webhooks.iter().flatten().filter(|(id, _)| of_group(**id)) {
        for current in webhooks {
            webhook(&mut text, current, group_key(actual, *id).as_deref());
        }
    }

    // Sign-in rules belong to the server as a whole. With only those of one group, `apply` would delete the others.
    if group.is_none()
        && let Some(stored) = &actual.sign_in
    {
        sign_in(&mut text, stored, actual);
    }
    Ok(text)
}

/// The value of a table's key `group`. `None` if there is only one group, which is then the key's default.
fn group_key(actual: &ServerState, group: u64) -> Option<String> {
    if actual.is_only_group { None } else { Some(actual.path(group)) }
}

/// The key `group` in the inline table of a sign-in rule, after a comma.
fn inline_group_key(actual: &ServerState, group: &GroupName) -> String {
    if actual.is_only_group {
        return String::new();
    }
    format!(", group = {}", quoted(&actual.normalized(&group.to_string())))
}

/// Writes each field of a JSON object as `table.field = value`.
fn dotted_keys(text: &mut String, table: &str, object: &Value) {
    for (key, value) in object.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
        let _ = writeln!(text, "{table}.{key} = {}", inline(value));
    }
}

fn webhook(text: &mut String, webhook: &Webhook, group: Option<&str>) {
    text.push_str("\n[[webhook]]\n");
    if let Some(group) = group {
        line(text, "group", group);
    }
    line(text, "name", &webhook.name);
    let _ = writeln!(text, "# address_env = \"…\" # at {}", quoted(&webhook.host));
    let _ = writeln!(text, "teams = {}", inline(&json!(webhook.teams)));
    let _ = writeln!(text, "reports_moves = {}", webhook.reports_moves);
}

fn sign_in(text: &mut String, stored: &SignIn, actual: &ServerState) {
    for provider in &stored.providers {
        let settings = &provider.settings;
        text.push_str("\n[[identity_provider]]\n");
        line(text, "name", &settings.name);
        line(text, "kind", settings.kind.name());
        line(text, "issuer", &settings.issuer);
        line(text, "audience", &settings.audience);
        line(text, "jwks_url", settings.jwks_url.as_deref().unwrap_or_default());

        let rules =
            stored.sign_in_rules.iter().map(|rule| &rule.settings).filter(|rule| rule.provider_id == provider.id);
        let rules = rules.map(|rule| {
            let claims: Vec<_> =
                rule.claims.iter().map(|(name, pattern)| format!("{} = {}", quoted(name), quoted(pattern))).collect();
            let claims = claims.join(", ");
            format!(
                "{{ claims = {{ {claims} }}{}, role = \"{}\" }}",
                inline_group_key(actual, &rule.group_id),
                rule.role
            )
        });
        let _ = writeln!(text, "rules = {}", list(rules));
    }

    if let Some(gitlab) = &stored.gitlab {
        text.push_str("\n[gitlab]\n");
        line(text, "url", &gitlab.url);

        let rules = gitlab.rules.iter().map(|rule| {
            let project = quoted(&rule.project);
            format!("{{ project = {project}{}, role = \"{}\" }}", inline_group_key(actual, &rule.group_id), rule.role)
        });
        let _ = writeln!(text, "rules = {}", list(rules));
    }
}

fn upstream(text: &mut String, upstream: &FullUpstream, group: Option<&str>) {
    if upstream.registry_upstreams.is_empty() {
        text.push_str("\n# No registry uses this upstream.");
    }

    text.push_str("\n[[upstream]]\n");
    if let Some(group) = group {
        line(text, "group", group);
    }
    line(text, "name", upstream.name());
    line(text, "url", &upstream.common.url);
    if let Some(username) = &upstream.common.username {
        line(text, "username", username);
        text.push_str("# password_env = \"…\"\n");
    }

    let reported = json!(upstream);
    for field in upstream_settings() {
        let value = match written_value(field, &reported[&field.name]) {
            Value::String(pem) if field.name == "ca" && pem.is_empty() => continue,
            Value::String(pem) if field.name == "ca" => format!("'''\n{pem}'''"),
            _ if field.name == "filters" => rules(&upstream.filters),
            value => inline(&value),
        };
        let _ = writeln!(text, "{} = {value}", field.key());
    }
}

fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => quoted(text),
        Value::Array(items) => format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", ")),
        other => other.to_string(),
    }
}

fn registry(text: &mut String, registry: &FullRegistry, upstreams: &[String], group: Option<&str>) {
    text.push_str("\n[[registry]]\n");
    if let Some(group) = group {
        line(text, "group", group);
    }
    line(text, "name", registry.name());
    line(text, "description", registry.common.description.as_deref().unwrap_or_default());
    let _ = writeln!(text, "anonymous_pull = {}", registry.anonymous_pull);
    line(text, "prefix", registry.prefix.as_deref().unwrap_or_default());
    let _ = writeln!(text, "official_images = {}", registry.official_images);
    let _ = writeln!(text, "auto_upstreams = {}", registry.auto_upstreams);
    let _ = writeln!(text, "upstreams = [{}]", upstreams.join(", "));
}

fn rules(rules: &[Rule]) -> String {
    list(rules.iter().map(rule))
}

/// Renders an array with one item on each line.
fn list(items: impl Iterator<Item = String>) -> String {
    let lines: String = items.map(|item| format!("  {item},\n")).collect();
    if lines.is_empty() { "[]".to_owned() } else { format!("[\n{lines}]") }
}

/// Renders a rule as an inline TOML table. Joining the lines is safe, because no field of a rule contains a line break.
fn rule(rule: &Rule) -> String {
    let fields = toml::to_string(rule).expect("a rule is a table of texts");
    format!("{{ {} }}", fields.lines().collect::<Vec<_>>().join(", "))
}

fn line(text: &mut String, name: &str, value: &str) {
    let _ = writeln!(text, "{name} = {}", quoted(value));
}

/// Quotes a string on one line.
fn quoted(text: &str) -> String {
    let string = TomlStringBuilder::new(text);
    let pretty = string.as_basic_pretty().or_else(|| string.as_literal());
    pretty.unwrap_or_else(|| string.as_basic()).to_toml_value()
}

#[cfg(test)]
#[path = "render_tests.rs"]
mod tests;
