//! `roadstead image explain`: shows which upstream an image would come from, whether it is cached, and who may pull it.

use std::fmt::Write as _;

use roadstead_api::{
    CheckState, Eligibility, ExplainedUpstream, Explanation, ExplanationQuery, Freshness, ImageDetailsQuery,
    PermittedPuller, Rule, StoredImage, forecast, v1,
};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::text_forms::{UNKNOWN, shown};
use roadstead_proto::image_reference::ImageReference;
use roadstead_proto::text::shell_word;

use crate::commands::why;
use crate::error::Result;
use crate::find::{ImageNames, Named as _};
use crate::names::{NamedColumn, Names};
use crate::output::{Column, CommandOutput, cell, joined, optional, rows, size, time, yes_or_no};
use crate::upstream_failure;

/// How many cached tags are named when the user has given none.
const TAGS_SHOWN_MAX: usize = 10;

const UPSTREAMS: [NamedColumn<ExplainedUpstream>; 5] = [
    ("ORDER", |upstream, _| cell(upstream.position)),
    ("UPSTREAM", name),
    ("CACHED", |upstream, _| if upstream.hidden { UNKNOWN.to_owned() } else { yes_or_no(upstream.cached) }),
    ("RETURNED 404", |upstream, _| if upstream.hidden { UNKNOWN.to_owned() } else { yes_or_no(upstream.not_here) }),
    ("FILTERS", |upstream, _| eligibility(upstream)),
];

const PULLERS: [Column<PermittedPuller>; 3] = [
    ("WHO MAY PULL", |puller| cell(&puller.name)),
    ("KIND", |puller| cell(&puller.kind)),
    ("ROLE", |puller| cell(puller.role)),
];

pub(super) async fn run(api: &Api, image: String, registry: Option<String>, team: Option<String>) -> Result {
    let (registry, images) = ImageNames::load(api).await?.in_registry(registry, &[image]).await?;
    let query = ExplanationQuery { registry_id: registry.id(), image: images[0].clone(), team };
    let explained = api.call(format!("explain {}", query.image), v1::EXPLAIN.fields(&query)).await?;
    let names = Names::load(api).await?;
    let tags = cached_tags_hint(api, &query, &explained, &names).await.unwrap_or_default();
    Ok(CommandOutput::new(tags + &explanation_text(&explained, &names), explained.into_json()))
}

/// Names the cached tags if the user has given no tag and `latest` is not cached. This is only a hint, so it is left
/// out if the tags cannot be read.
async fn cached_tags_hint(
    api: &Api,
    query: &ExplanationQuery,
    explained: &Explanation,
    names: &Names,
) -> Option<String> {
    let image = query.image.parse::<ImageReference>().ok()?;
    if image.reference.is_some() || explained.freshness != Freshness::Absent {
        return None;
    }

    // The full name is a guess while `latest` is not cached, so a name without a host is also tried at all upstreams.
    let without_host = image.namespace.is_none().then_some(&explained.repository);
    let mut tags: Vec<String> = Vec::new();
    for name in std::iter::once(&explained.name).chain(without_host) {
        let request = v1::SHOW_IMAGE.id(query.registry_id).fields(&ImageDetailsQuery { image: name.clone() });
        for cached in api.call("list the cached tags", request).await.ok()?.into_value().tags {
            if cached.tag != explained.reference && tags.len() <= TAGS_SHOWN_MAX && !tags.contains(&cached.tag) {
                tags.push(cached.tag);
            }
        }
    }

    let example = shell_word(format!("{image}:{}", tags.first()?));
    let registry = if query.registry_id == 1 {
        String::new()
    } else {
        format!(" --registry {}", shell_word(names.registry(query.registry_id)))
    };
    let more = if tags.len() > TAGS_SHOWN_MAX { " and more" } else { "" };
    Some(format!(
        "No tag was given, so `latest` is shown below. Other tags are cached: {}{more}.\n\
         To show one, run `roadstead image explain {example}{registry}`.\n\n",
        joined(tags.iter().take(TAGS_SHOWN_MAX))
    ))
}

fn explanation_text(explained: &Explanation, names: &Names) -> String {
    let (answer, details) = forecast::headline(explained, &time);
    let mut text = format!("{} {}\n{}\n\n", cell(explained.requested()), cell(answer), cell(details));

    let mut line = |name: &str, value: String| {
        let _ = writeln!(text, "{name:<12}{value}");
    };
    line("registry", names.registry(explained.registry_id));
    line("repository", cell(&explained.name));
    if let Some(source) = &explained.source {
        line("source", cell(source.summary()));
    }
    line("digest", optional(explained.digest.as_ref()));
    if let Some(warning) = &explained.by_rules.warning {
        line("warning", cell(warning));
    }
    if let Some(deciding) = explained.by_rules.selected_by.as_ref().filter(|deciding| deciding.rule.group.is_some()) {
        line("rule", with_source(&deciding.rule));
    }
    if let Some(pin) = &explained.by_rules.overruled_pin {
        line("overruled", format!("{}, because that digest is recalled", with_source(pin)));
    }
    for rule in &explained.by_rules.team_rules {
        line("some teams", with_source(rule));
    }
    if let Some(media_type) = &explained.media_type {
        let size = explained.size.map_or_else(|| UNKNOWN.to_owned(), size);
        line("manifest", format!("{}, {size}", cell(media_type)));
    }
    if explained.refused.is_none() {
        line("bytes", storage_state(explained));
    }

    if explained.refused.is_none() && !explained.steps.is_empty() {
        text.push_str("\nIf pulled now:\n");
        text.extend(explained.steps.iter().map(|step| format!("  {}\n", cell(&step.text))));
    }

    for check in &explained.by_rules.checks {
        let _ = writeln!(
            text,
            "\nCheck `{}` of {}: {} ({})",
            cell(&check.check),
            cell(&check.digest),
            check.summary(),
            time(&check.at)
        );
        if !check.passed_by.is_empty() {
            let _ = writeln!(text, "  Passed by: {}", cell(check.passed_by.join(", ")));
        }
        if let Some(findings) = check.blocked_by() {
            let label = if check.state == CheckState::Accepted { "Blocked under other tags by" } else { "Blocked by" };
            let _ = writeln!(text, "  {label}: {}", cell(findings));
        }
        if check.state == CheckState::Failed {
            text.extend(check.output.lines().map(|line| format!("  {}\n", cell(line))));
        }
    }

    if !explained.upstreams.is_empty() {
        let _ = write!(text, "\n{}", rows(&names.columns(&UPSTREAMS), &explained.upstreams));
    }
    for note in explained.upstreams.iter().filter_map(|upstream| note(upstream, names)) {
        let _ = writeln!(text, "\n{note}");
    }

    if let Some(source) = &explained.source
        && explained.upstreams.iter().any(|upstream| upstream.eligibility == Eligibility::NotSource)
    {
        let _ = writeln!(
            text,
            "\nThe name stays with {}. To search all upstreams for it again, run `roadstead image forget-source {} \
             --registry {}`.",
            cell(&source.host),
            shell_word(&source.repository),
            shell_word(names.registry(explained.registry_id))
        );
    }

    let failures = allowed(explained).filter_map(|upstream| Some((name(upstream, names), upstream.failure.as_ref()?)));
    text.push_str(&upstream_failure::paragraph(failures));
    if let Some(failure) = &explained.last_failure {
        let _ = write!(
            text,
            "\nThe last failed pull, {} (request {} at gateway {}):\n{}",
            time(&failure.at),
            cell(&failure.request_id),
            cell(&failure.gateway),
            why::outline(failure),
        );
    }

    // If a rule refuses the image, no client may pull it, so the list of permitted clients is left out.
    if explained.refused.is_none() {
        text.push_str(&who_may_pull_text(explained));
    }
    text
}

/// The text of a rule, followed by its group if it is inherited.
pub(super) fn with_source(rule: &Rule) -> String {
    match &rule.group {
        Some(group) => cell(format!("{rule} (from group `{group}`)")),
        None => cell(rule),
    }
}

fn name(upstream: &ExplainedUpstream, names: &Names) -> String {
    names.known_upstream(upstream.id).unwrap_or_else(|| cell(&upstream.name))
}

fn note(upstream: &ExplainedUpstream, names: &Names) -> Option<String> {
    let name = name(upstream, names);
    if upstream.reserved {
        Some(format!(
            "The tag is reserved for `{name}`, which served it in the past. Run `roadstead image delete` to let \
             later upstreams serve it."
        ))
    } else if upstream.evicted {
        Some(format!(
            "`{name}` served this tag in the past, but the image is no longer stored. The next pull will download it \
             again."
        ))
    } else if upstream.hidden && upstream.eligibility == Eligibility::Allowed {
        Some(format!(
            "`{name}` belongs to another group. Its cache status is shown only for tags that your group has pulled, \
             starting about a minute after the pull."
        ))
    } else {
        None
    }
}

/// Describes which parts of the image are in the object store.
fn storage_state(explained: &Explanation) -> String {
    let of_image = |StoredImage { platform, blobs, stored_blobs, .. }: &StoredImage| {
        let platform = platform.as_ref().map(|platform| format!(" of {}", cell(platform))).unwrap_or_default();
        let count = if stored_blobs == blobs { "all".to_owned() } else { format!("{stored_blobs} of") };
        format!("{count} {blobs} blobs{platform}")
    };

    if explained.stored_elsewhere {
        return "stored in another region; a pull copies them from there".to_owned();
    }
    if explained.stored {
        if explained.stored_images.is_empty() {
            return "stored here: this digest only".to_owned();
        }
        let images: Vec<_> = explained.stored_images.iter().map(of_image).collect();
        return format!("stored here: the manifest, {}", images.join(", "));
    }
    if matches!(explained.freshness, Freshness::Fresh | Freshness::Stale) {
        return "the manifest is in memory and has not been stored yet".to_owned();
    }
    if allowed(explained).any(|upstream| upstream.hidden) {
        return "not shown".to_owned();
    }
    "not stored here".to_owned()
}

/// The upstreams that a pull of this image is allowed to contact.
fn allowed(explained: &Explanation) -> impl Iterator<Item = &ExplainedUpstream> {
    explained.upstreams.iter().filter(|upstream| upstream.eligibility == Eligibility::Allowed)
}

fn eligibility(upstream: &ExplainedUpstream) -> String {
    match upstream.eligibility {
        Eligibility::NotOwner => return "not asked: it owns other names, or another upstream owns this one".to_owned(),
        Eligibility::NotSource => return "not asked: the repository has another source".to_owned(),
        Eligibility::Allowed | Eligibility::Denied => {}
    }

    let Some(deciding) = &upstream.rule else { return cell(upstream.eligibility) };
    let rule = &deciding.rule;
    let instead = rule.instead.as_ref().map(|instead| format!("use {instead} instead"));
    let notes: Vec<String> = rule.reason.clone().into_iter().chain(instead).collect();
    let notes = if notes.is_empty() { String::new() } else { format!(" ({})", notes.join("; ")) };
    shown(&format!("{} by `{rule}`{notes}", upstream.eligibility))
}

fn who_may_pull_text(explained: &Explanation) -> String {
    let mut text =
        if explained.needs_token { "\nPulls require a token.\n" } else { "\nPulls do not require a token.\n" }
            .to_owned();
    if let Some(who) = explained.who_may_pull.as_ref().filter(|who| !who.is_empty()) {
        let _ = write!(text, "\n{}", rows(&PULLERS, who));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    fn explained() -> Value {
        json!({
            "registry_id": 1, "image": "library/alpine:3.20", "repository": "library/alpine", "reference": "3.20",
            "name": "docker.io/library/alpine",
            "digest": "sha256:ab", "size": 1536, "media_type": "application/vnd.oci.image.index.v1+json",
            "freshness": "fresh", "checked_at": "2030-01-02T03:04:05.000Z", "fresh_until": "2030-01-03T03:04:05.000Z",
            "answered_by": 2, "asked_first": null, "refused": null, "stored": true,
            "stored_images": [
                {"platform": "linux/amd64", "blobs": 3, "stored_blobs": 3, "bytes": 0},
                {"platform": "linux/arm64", "blobs": 3, "stored_blobs": 1, "bytes": 0},
            ],
            "needs_token": true, "stored_elsewhere": false, "steps": [],
            "history": [], "checks": [], "required_checks": [],
            "upstreams": [
                {"id": 1, "name": "inner", "url": "https://inner.example", "position": 1, "eligibility": "denied",
                 "rule": {"index": 1, "effect": "deny", "image": "library/**", "tag": null, "instead": "inner/alpine", "reason": "from the hub"},
                 "cached": false, "not_here": false, "reserved": false, "evicted": false, "hidden": false},
                {"id": 2, "name": "hub", "url": "https://registry-1.docker.io", "position": 2, "eligibility": "allowed",
                 "rule": null, "cached": true, "not_here": false, "reserved": false, "evicted": false, "hidden": false},
            ],
            "who_may_pull": [{"kind": "token", "name": "ci", "role": "reader"}],
        })
    }

    fn text(explained: &Value) -> String {
        super::explanation_text(&serde_json::from_value(explained.clone()).unwrap(), &super::Names::default())
    }

    fn contains(text: &str, parts: &[&str]) {
        for part in parts {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }

    #[test]
    fn a_cached_image() {
        contains(
            &text(&explained()),
            &[
                "library/alpine:3.20 is cached, and its TTL lasts until 2030-01-03 03:04:05.\n0 B for amd64, from “hub”.\n",
                "digest      sha256:ab\n",
                "manifest    application/vnd.oci.image.index.v1+json, 1.54 kB\n",
                "bytes       stored here: the manifest, all 3 blobs of linux/amd64, 1 of 3 blobs of linux/arm64\n",
                "denied by `deny library/**` (from the hub; use inner/alpine instead)",
                "Pulls require a token.",
                "ci            token  reader",
            ],
        );
    }

    #[test]
    fn an_image_that_is_not_cached() {
        let mut explained = explained();
        for name in ["digest", "size", "media_type", "checked_at", "fresh_until", "answered_by", "who_may_pull"] {
            explained[name] = Value::Null;
        }
        explained["freshness"] = "absent".into();
        explained["stored"] = false.into();
        explained["needs_token"] = false.into();
        explained["asked_first"] = 2.into();
        explained["upstreams"][1]["cached"] = false.into();
        let text = text(&explained);
        contains(&text, &["library/alpine:3.20 is ", "not stored here", "Pulls do not require a token."]);
        assert!(!text.contains("WHO MAY PULL"), "{text}");
    }

    #[test]
    fn the_last_failure_names_its_request() {
        let mut explained = explained();
        explained["last_failure"] = json!({
            "at": "2030-01-02T03:04:05.000Z", "request_id": "ci-4711", "gateway": "gw-1", "status": 504,
            "operation": "manifest", "failed": true, "cause": "upstream_timeout", "summary": "",
            "steps": [], "outline": [{"after_ms": 12, "fact": "The client gets 504", "reasons": []}],
        });
        let expected = "2030-01-02 03:04:05 (request ci-4711 at gateway gw-1):\n    12 ms   The client gets 504\n";
        contains(&text(&explained), &[expected]);
    }

    #[test]
    fn a_refused_image_has_no_source() {
        let mut explained = explained();
        explained["refused"] = "the image is blocked by filter `deny library/**` of upstream `hub`".into();
        let text = text(&explained);
        contains(&text, &["may not be pulled.\nThe image is blocked by filter `deny library/**` of upstream `hub`.\n"]);
        for part in ["stored here", "token"] {
            assert!(!text.contains(part), "{part}\n{text}");
        }
    }

    #[test]
    fn preceding_upstreams_are_asked_first() {
        let mut explained = explained();
        explained["freshness"] = "absent".into();
        explained["answered_by"] = Value::Null;
        explained["asked_first"] = 1.into();
        contains(&text(&explained), &["is cached, but “inner” is tried first."]);
    }
}
