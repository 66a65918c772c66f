//! `roadstead image release`: lets clients pull a digest that waits because of a cooldown, a check or a hold.

use anyhow::{anyhow, ensure};
use roadstead_api::{Effect, Explanation, GroupName, Release, TagDigest, v1};
use roadstead_cli_common::api::Api;
use roadstead_proto::text::{Note, short_id};

use super::decisions;
use super::digests::{Decisions, DigestArguments, group_of};
use super::lookup::{self, Scope};
use super::tag::{self, find_by_prefix, name};
use crate::consent::Consent;
use crate::error::{InputError, Result};
use crate::find;
use crate::output::{CommandOutput, cell};

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The image as written for `docker pull`, such as python:3.13; with --undo, a digest is enough
    #[arg(required_unless_present = "list")]
    image: Option<String>,
    /// A digest from the tag history, or its first digits [default: the newest]
    digest: Option<String>,
    /// The reason, which is recorded in the audit log
    #[arg(long, value_name = "TEXT")]
    reason: Option<Note>,
    /// List the released digests
    #[arg(long, conflicts_with_all = ["image", "reason", "undo", "team"])]
    list: bool,
    /// Undo a release; this never lifts a recall
    #[arg(long, conflicts_with_all = ["reason", "team"])]
    undo: bool,
    /// The registry, by ID or name [default: the one in the image name, or the first that knows the image]
    #[arg(long)]
    registry: Option<String>,
    /// The team or project whose rules to apply when resolving the name, such as shop
    #[arg(long)]
    team: Option<String>,
    /// The group for --list and --undo, by ID or path [default: the registry's group]
    #[arg(long)]
    group: Option<GroupName>,
    #[command(flatten)]
    consent: Consent,
}

pub(super) async fn run(api: &Api, flags: Flags, say: impl Fn(CommandOutput)) -> Result<()> {
    let Flags { image, digest, reason, list, undo, registry, team, group, consent } = flags;
    if list {
        let group = group_of(api, group, registry.as_deref()).await?;
        return decisions::list(api, group, Decisions::Releases).await.map(say);
    }

    let image = image.expect("clap requires an image without --list");
    if undo {
        let images = vec![digest.unwrap_or(image)];
        let arguments = DigestArguments { images, group, registry, ..DigestArguments::default() };
        return decisions::undo(api, arguments, Decisions::Releases, say).await;
    }
    ensure!(group.is_none(), InputError::Invalid("to release an image, use --registry instead of --group".to_owned()));

    let look_up =
        || lookup::look_up(api, &image, Scope { registry: registry.clone(), group: None, team: team.clone() });
    let found = look_up().await?;
    found.ensure_not_replaced("release")?;
    let digest = held_digest(&found.named, digest.as_ref())?;
    let skipped = async || {
        let named = look_up().await?.named;
        Ok(skipped_hold(&named, digest).into_iter().chain(skipped_checks(&named, digest)).collect())
    };
    consent.ask_about(skipped).await?;

    let group = GroupName::Id(found.group);
    let images = vec![format!("{}@{digest}", found.named.name)];
    let request = Release { images, reason: reason.as_ref().map(Note::to_string) };
    api.call("release the digest", v1::RELEASE_IMAGES.id(group.clone()).fields(&request)).await?;

    let group = find::group_option(api, &group).await;
    let undo = format!("roadstead image release --undo {}{group}", cell(short_id(digest)));
    say(tag::output(&found.reload(api).await?, &format!("The digest is released.\nTo undo this, run: {undo}\n\n")));
    Ok(())
}

/// The digest to release: the one that begins with `start`, else the newest.
fn held_digest<'a>(explained: &'a Explanation, start: Option<&String>) -> Result<&'a String> {
    let history = &explained.by_rules.history;
    let seen = match start {
        Some(start) => Some(find_by_prefix(explained, start)?),
        None => history.first(),
    };
    // A strict cooldown also holds a name without a tag, such as `alpine@sha256:…`, which has no history.
    let by_digest = Some(&explained.reference).filter(|text| text.contains(':') && explained.refused.is_some());
    // The first digest at a host is served, but held for a name that another upstream has had before.
    let is_held = |seen: &&TagDigest| {
        // A digest that the tag skips without a visible reason has not been confirmed by its upstream.
        let is_skipped = explained.refused.is_some() || explained.digest.as_ref() != Some(&seen.digest);
        let has_cooldown = explained.by_rules.selected_by.as_ref().is_some_and(|by| by.rule.effect == Effect::Cooldown);
        let may_be_held = has_cooldown && (history.len() == 1 || (is_skipped && start.is_some()));
        let is_held_by_rule = seen.cooldown_until.is_some() || seen.missing_check.is_some() || may_be_held;
        seen.awaits_acceptance || seen.awaits_confirmation || (seen.decision.is_none() && is_held_by_rule)
    };

    seen.filter(is_held).map(|seen| &seen.digest).or(by_digest).ok_or_else(|| {
        anyhow!(
            "no cooldown or check holds this digest of {}; run `roadstead image warm` to look for a newer digest, or \
             use --team to apply a team's rules",
            name(explained)
        )
    })
}

/// The sentence for the release of an image that has appeared after a recall.
fn skipped_hold(explained: &Explanation, digest: &str) -> Option<String> {
    let seen = explained.by_rules.history.iter().find(|seen| seen.digest == digest)?;
    (seen.awaits_acceptance || seen.awaits_confirmation)
        .then(|| format!("Clients will get {digest}, which has waited because of a recall in its repository."))
}

/// The sentence for a release that does more than end a cooldown.
fn skipped_checks(explained: &Explanation, digest: &str) -> Option<String> {
    // Only the history of a tag tells which checks a digest has passed.
    let Some(seen) = explained.by_rules.history.iter().find(|seen| seen.digest == digest) else {
        return Some(format!("Clients will get {digest}, even if it fails a required check."));
    };
    let check = seen.missing_check.as_ref()?;
    Some(format!("Clients will get {digest}, although it has not passed the check `{check}`."))
}
