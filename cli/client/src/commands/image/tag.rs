//! `roadstead image history`, `pin` and `unpin`: show the digests that a tag has pointed to, and pin it to one of them.

use anyhow::{bail, ensure};
use roadstead_api::forecast::download_failure;
use roadstead_api::{Explanation, Freshness, GroupName, Rule, RuleChange, TagDigest, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::text_forms::{aligned, with_short_digests};
use roadstead_proto::configuration::rule::{self as domain, RuleFields};
use roadstead_proto::image_reference::with_reference;
use roadstead_proto::text::{Note, shell_word, short_id};
use serde_json::json;

use super::authority::Authority;
use super::explain::with_source;
use super::lookup::{self, Change, FoundTag, Scope, begins};
use crate::commands::rule;
use crate::consent::{Consent, can_ask};
use crate::error::Result;
use crate::names::all_registries;
use crate::output::{CommandOutput, cell, exact_time};

#[derive(Debug, clap::Args)]
pub struct PinFlags {
    #[command(flatten)]
    image: Image,
    /// A digest from the tag history, or its first digits [default: roll back to the previous digest; a tag that is
    /// already pinned keeps its digest]
    digest: Option<String>,
    /// The reason, which is shown to clients and recorded in the audit log
    #[arg(long, value_name = "TEXT")]
    reason: Note,
    /// When the pin expires: a date such as 2027-01-15, or a time in UTC [default: never]
    #[arg(long, value_name = "DATE")]
    until: Option<String>,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Debug, clap::Args)]
pub struct Image {
    /// The image as written for `docker pull`, such as python:3.13
    image: String,
    /// The registry, by ID or name [default: the one in the image name, or the first that knows the image]
    #[arg(long)]
    registry: Option<String>,
    /// The team or project whose rules to apply when resolving the name, such as shop
    #[arg(long)]
    team: Option<String>,
}

impl Image {
    pub(super) async fn look_up(&self, api: &Api) -> Result<FoundTag> {
        let scope = Scope { registry: self.registry.clone(), group: None, team: self.team.clone() };
        lookup::look_up(api, &self.image, scope).await
    }
}

pub(super) async fn history(api: &Api, image: Image) -> Result {
    let found = image.look_up(api).await?;
    Ok(output(&found, "").with_rows(json!(found.named.by_rules.history)).with_fields_of::<TagDigest>())
}

pub(super) async fn pin(api: &Api, flags: PinFlags) -> Result {
    let found = flags.image.look_up(api).await?;
    found.ensure_not_replaced("pin")?;
    let change = flags.digest.as_deref().map_or(Change::Rollback, Change::PinTo);
    found.ensure_one_meaning(api, &flags.image.image, change).await?;

    if let Some(inherited) = inherited_pin(&found.named) {
        bail!(
            "{} is pinned by the group `default` (`{}`), which comes before a pin of this group; only an admin can change \
             that pin",
            name(&found.named),
            cell(inherited)
        );
    }

    let pin = pin_rule(&flags, &found.named)?;
    confirm_rollback(&flags, &found.named, pin.digest.as_deref())?;

    let change = RuleChange { add: vec![pin.clone()], ..RuleChange::default() };
    api.call("change the rules", rule::change(GroupName::Id(found.group), &change)).await?;

    let found = found.look_up_again(api).await?;
    let explained = &found.named;
    // The company's rules judge the pinned digest, and a refusal names the group that has the rule or hold.
    let names_company = |text: &&String| text.contains("of group `default`") || text.contains("--group default");
    if let Some(refusal) = explained.refused.as_ref().filter(names_company) {
        bail!(
            "the pin was added, but it does not lift the rules of the group `default`, so pulls of {} are refused: {}. To \
             remove the pin, run `roadstead image unpin`",
            name(explained),
            cell(refusal)
        );
    }
    if explained.refused.is_some() && explained.by_rules.recall.is_none() {
        return Ok(output(&found, "The tag is pinned, but the pin has no effect while pulls of it are refused.\n\n"));
    }
    ensure!(
        explained.digest == pin.digest,
        "the pin was added, but another rule or a recall takes precedence for {}; see `roadstead image history`",
        name(explained)
    );
    let done = if explained.freshness == Freshness::Absent {
        "The tag is pinned, but this digest is not in the cache, so pulls will fail if the upstream has deleted it. \
         Run `roadstead image warm` to check, or `roadstead image unpin` to remove the pin.\n\n"
    } else {
        let binds_others = Authority::over(api, &GroupName::Id(found.group)).await.is_ok_and(|over| over.binds_others);
        let reach = if binds_others { "all groups" } else { all_registries(api).await };
        &format!("{} is pinned in {reach}. To undo this, run `roadstead image unpin`.\n\n", name(explained))
    };
    Ok(output(&found, done))
}

pub(super) async fn unpin(api: &Api, image: Image) -> Result {
    let found = image.look_up(api).await?;
    let (explained, group) = (&found.named, GroupName::Id(found.group));

    // The explanation lacks a pin whose digest is recalled.
    let rules = api.call("list the rules", v1::LIST_GROUP_RULES.id(group.clone())).await?;
    let is_of_tag = |rule: &&Rule| rule.image == explained.name && rule.tag.as_ref() == Some(&explained.reference);
    let pin = rules.iter().filter(is_of_tag).find(|rule| rule.digest.is_some());
    let pin = match (pin, inherited_pin(explained)) {
        (Some(pin), _) => pin,
        (None, Some(inherited)) => bail!(
            "{} is pinned by the group `default`, and not by this one; only an admin can remove that pin, with `roadstead \
             rule delete {} --group default`",
            name(explained),
            cell(shell_word(inherited))
        ),
        (None, None) => bail!("{} is not pinned; see `roadstead rule list`", name(explained)),
    };

    let change = RuleChange { remove: vec![pin.to_string()], ..RuleChange::default() };
    api.call("change the rules", rule::change(group, &change)).await?;

    let found = found.look_up_again(api).await?;
    let done = match inherited_pin(&found.named) {
        Some(_) => "The group's pin was removed, but the group `default` has pinned the tag too.\n\n",
        None => "The pin was removed.\n\n",
    };
    Ok(output(&found, done))
}

/// The company's pin of a tag in another group.
fn inherited_pin(explained: &Explanation) -> Option<&Rule> {
    explained.pin().filter(|pin| pin.group.is_some())
}

pub(super) fn name(explained: &Explanation) -> String {
    cell(with_reference(&explained.name, &explained.reference))
}

/// The digest in the tag's history that begins with `start`.
pub(super) fn find_by_prefix<'a>(explained: &'a Explanation, start: &str) -> Result<&'a TagDigest> {
    let mut found = explained.by_rules.history.iter().filter(|seen| begins(&seen.digest, start));
    match (found.next(), found.next()) {
        (Some(seen), None) => Ok(seen),
        _ => bail!(
            "`{}` does not match exactly one digest of {}; see `roadstead image history`",
            cell(start),
            name(explained)
        ),
    }
}

fn pin_rule(flags: &PinFlags, explained: &Explanation) -> Result<Rule> {
    let PinFlags { image, digest, reason, until, .. } = flags;
    let (reason, until) = (reason.as_str(), until.as_deref().unwrap_or_default());

    let history = &explained.by_rules.history;
    let served = history.iter().position(|seen| Some(&seen.digest) == explained.digest.as_ref()).unwrap_or(0);
    let before = history.iter().skip(served + 1).find(|seen| {
        let has_waited = seen.awaits_acceptance || seen.awaits_confirmation;
        seen.cooldown_until.is_none() && seen.missing_check.is_none() && !seen.is_recalled() && !has_waited
    });
    let digest = match (digest, explained.pin().and_then(|pin| pin.digest.as_ref())) {
        (Some(start), _) => &find_by_prefix(explained, start)?.digest,
        // The pinned digest is kept, so that repeating the command does not roll the tag back further.
        (None, Some(pinned)) => pinned,
        (None, None) if let Some(before) = before => &before.digest,
        (None, None) => bail!(cannot_roll_back(explained, served, &pin_options(image, reason, until), &image.image)),
    };

    if history.iter().any(|seen| seen.digest == *digest && seen.is_recalled()) {
        bail!("{} is recalled, and a pin cannot override a recall; see `roadstead image recall --list`", cell(digest));
    }

    let fields = RuleFields {
        image: &explained.name,
        tag: &explained.reference,
        digest,
        reason,
        until,
        ..RuleFields::default()
    };
    let rule = domain::Rule::parse(domain::Effect::Pin, &fields).map_err(anyhow::Error::msg)?;
    Ok(Rule::from(&rule))
}

/// Announces that `image pin` without a digest is about to roll the tag back to `target`, because users may expect it to
/// keep the current image. A person at a terminal has to confirm. Scripts are not asked.
fn confirm_rollback(flags: &PinFlags, explained: &Explanation, target: Option<&str>) -> Result<()> {
    let PinFlags { image, digest: None, reason, until, consent } = flags else { return Ok(()) };
    let newest = explained.by_rules.history.first().map(|seen| seen.digest.as_str());
    let (Some(current), Some(target)) = (explained.digest.as_deref().or(newest), target) else { return Ok(()) };
    if explained.pin().is_some() {
        return Ok(());
    }

    let current = cell(short_id(current));
    let notice = format!(
        "No digest was given, so this rolls {} back from {current} to {}. To pin the current image instead, run \
         `roadstead image pin {} {current} {}`.",
        name(explained),
        cell(short_id(target)),
        shell_word(&image.image),
        pin_options(image, reason.as_str(), until.as_deref().unwrap_or_default())
    );
    if can_ask() && !consent.yes {
        return consent.ask([notice]);
    }
    progress(format_args!("{notice}"));
    Ok(())
}

/// Explains why `image pin` found no digest to roll back to. `served` is the served digest's position in the history.
fn cannot_roll_back(explained: &Explanation, served: usize, options: &str, image: &str) -> String {
    let history = &explained.by_rules.history;
    let problem = format!("without a digest, `image pin` rolls back to an earlier one, but {}", name(explained));
    let Some(present) = history.get(served) else {
        return format!("{problem} is not in the cache; pull it first, or pin any digest with `roadstead rule create`");
    };

    let cause = match history.get(served + 1) {
        None => "has no earlier digest",
        Some(earlier) if earlier.is_recalled() => "has no usable one: its previous digest is recalled",
        Some(earlier) if earlier.awaits_acceptance || earlier.awaits_confirmation => {
            "has no usable one: a hold has kept its previous digest waiting"
        }
        Some(earlier) if earlier.cooldown_until.is_some() => "has no usable one: a cooldown holds its previous digest",
        Some(_) => "has no usable one: its previous digest has not passed a required check",
    };
    format!(
        "{problem} {cause}. To pin the present digest, run:\n\n  roadstead image pin {} {} {options}",
        shell_word(image),
        cell(short_id(&present.digest))
    )
}

/// The options that were given to `image pin`, for repeating the command.
fn pin_options(image: &Image, reason: &str, until: &str) -> String {
    let options = [
        ("--reason", Some(reason)),
        ("--until", (!until.is_empty()).then_some(until)),
        ("--registry", image.registry.as_deref()),
        ("--team", image.team.as_deref()),
    ];
    let given = options.into_iter().filter_map(|(option, value)| Some(format!("{option} {}", shell_word(value?))));
    given.collect::<Vec<_>>().join(" ")
}

pub(super) fn output(found: &FoundTag, done: &str) -> CommandOutput {
    let explained = &found.named;
    let mut text = format!("{done}{}", name(explained));
    if let Some(registry) = &found.other_registry {
        text.push_str(&format!("\nRegistry: {}", cell(registry)));
    }
    if let Some(replacement) = found.pull.replacement() {
        text.push_str(&format!("\nReplaced: pulls get {} instead", cell(replacement)));
    }
    if let Some(selected) = &explained.by_rules.selected_by {
        text.push_str(&format!("\nRule: {}", with_source(&selected.rule)));
    }
    if let Some(reason) = &explained.refused {
        text.push_str(&format!("\nRefused: {}", cell(reason)));
    }
    if let Some(pin) = &explained.by_rules.overruled_pin {
        text.push_str(&format!("\nOverruled by a recall: {}", with_source(pin)));
    }
    if explained.by_rules.is_held_for_all_groups {
        text.push_str("\nHeld: the repository gets no new images until an admin ends the hold of group `default`");
    } else if explained.by_rules.is_held {
        text.push_str("\nHeld: the repository gets no new images until you run `roadstead image accept`");
    }
    for rule in &explained.by_rules.team_rules {
        text.push_str(&format!("\nFor some teams: {}", with_source(rule)));
    }

    text.push_str("\n\n");
    if explained.by_rules.history.is_empty() {
        text.push_str("No history in this registry. Only tags have one, from their first pull until they are deleted from the cache. \
             For past pulls, run `roadstead image who`.\n");
    } else {
        text.push_str(&history_table(explained));
    }

    let mut json = json!(explained);
    json["replaced_by"] = json!(found.pull.replacement());
    CommandOutput::new(text, json)
}

/// Renders a table of the digests that the tag has pointed to. The currently served digest is marked.
fn history_table(explained: &Explanation) -> String {
    let outcome = if download_failure(explained).is_some() { "not available" } else { "served" };
    let line = |(position, seen): (usize, &TagDigest)| {
        let is_served = Some(&seen.digest) == explained.digest.as_ref() && explained.refused.is_none();
        let cooldown = seen.cooldown_until.as_ref().map(|until| format!("in cooldown until {}", exact_time(until)));
        let states = [
            (position == 0).then(|| "current".to_owned()),
            is_served.then(|| outcome.to_owned()),
            seen.awaits_acceptance.then(|| "waiting for acceptance".to_owned()),
            seen.awaits_confirmation.then(|| "arrived during a hold, not confirmed since".to_owned()),
            cooldown,
            seen.decision.map(|kind| kind.to_string()),
            seen.missing_check.as_ref().map(|check| format!("has not passed {}", cell(check))),
        ];
        let states: Vec<String> = states.into_iter().flatten().collect();
        vec![cell(with_short_digests(&seen.digest)), exact_time(&seen.first_seen_at), states.join(", ")]
    };
    aligned(&["DIGEST", "FIRST SEEN", "STATE"], explained.by_rules.history.iter().enumerate().map(line))
}
