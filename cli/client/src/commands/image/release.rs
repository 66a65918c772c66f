//! `roadstead image release` and `accept`: let clients pull a digest that a cooldown, a check or a recall holds back.

use anyhow::{anyhow, bail, ensure};
use roadstead_api::{DecisionKind, Effect, Explanation, GroupName, Release, TagDigest, v1};
use roadstead_cli_common::api::Api;
use roadstead_proto::text::{Note, short_id};

use super::decisions;
use super::digests::{Decisions, DigestArguments, group_of};
use super::tag::{self, FoundTag, Image, find_by_prefix, name};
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
    /// List the released and accepted digests
    #[arg(long, conflicts_with_all = ["image", "reason", "undo", "team"])]
    list: bool,
    /// Undo a release or an acceptance; this never lifts a recall
    #[arg(long, conflicts_with_all = ["reason", "team"])]
    undo: bool,
    /// The registry, by ID or name [default: the one in the image name, then `all`, or the token's only registry]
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

#[derive(Debug, clap::Args)]
pub struct AcceptFlags {
    #[command(flatten)]
    image: Image,
    /// The digest that you have verified, or its first digits, as shown by `roadstead image history`
    digest: String,
    /// The reason, which is recorded in the audit log
    #[arg(long, value_name = "TEXT")]
    reason: Option<Note>,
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

    let found = tag::look_up(api, &image, registry, team).await?;
    let digest = held_digest(&found.explained, digest.as_ref())?;
    consent.ask(skipped_checks(&found.explained, digest))?;

    let fields = request_fields(&found, digest, reason.as_ref());
    api.call("release the digest", v1::RELEASE_IMAGES.id(GroupName::Id(found.group)).fields(&fields)).await?;
    report(api, &found, digest, "The digest is released.").await.map(say)
}

pub(super) async fn accept(api: &Api, AcceptFlags { image, digest, reason }: AcceptFlags) -> Result {
    let found = image.look_up(api).await?;
    let seen = find_by_prefix(&found.explained, &digest)?;
    if seen.is_recalled() {
        bail!("{} is recalled; `roadstead image history` lists the other digests", cell(&seen.digest));
    }
    if !seen.awaits_acceptance && seen.decision != Some(DecisionKind::Accepted) {
        bail!("{} is not waiting for acceptance; see `roadstead image history`", cell(&seen.digest));
    }

    let fields = request_fields(&found, &seen.digest, reason.as_ref());
    api.call("accept the digest", v1::ACCEPT_IMAGES.id(GroupName::Id(found.group)).fields(&fields)).await?;
    report(api, &found, &seen.digest, "The digest is accepted. Cooldowns and checks still apply.").await
}

fn request_fields(found: &FoundTag, digest: &str, reason: Option<&Note>) -> Release {
    Release { images: vec![format!("{}@{digest}", found.explained.name)], reason: reason.map(Note::to_string) }
}

/// Says what was `done` and how to undo it, and shows what the tag serves now.
async fn report(api: &Api, found: &FoundTag, digest: &str, done: &str) -> Result {
    let group = find::group_option(api, &GroupName::Id(found.group)).await;
    let undo = format!("roadstead image release --undo {}{group}", cell(short_id(digest)));

    let explained = tag::explain(api, &found.query).await?;
    Ok(tag::output(explained, &format!("{done}\nTo undo this, run: {undo}\n\n")))
}

/// The digest to release: the one that begins with `start`, else the newest.
fn held_digest<'a>(explained: &'a Explanation, start: Option<&String>) -> Result<&'a String> {
    let history = &explained.by_rules.history;
    let seen = match start {
        Some(start) => Some(find_by_prefix(explained, start)?),
        None => history.first(),
    };
    if seen.is_some_and(|seen| seen.awaits_acceptance) {
        bail!("this digest of {} has followed a recalled one; use `roadstead image accept` first", name(explained));
    }
    // A strict cooldown also holds a name without a tag, such as `alpine@sha256:…`, which has no history.
    let by_digest = Some(&explained.reference).filter(|text| text.contains(':') && explained.refused.is_some());
    // The first digest at a host is served, but held for a name that another upstream has had before.
    let is_held = |seen: &&TagDigest| {
        // A digest that the tag skips without a visible reason has not been confirmed by its upstream.
        let is_skipped = explained.refused.is_some() || explained.digest.as_ref() != Some(&seen.digest);
        let has_cooldown = explained.by_rules.selected_by.as_ref().is_some_and(|by| by.rule.effect == Effect::Cooldown);
        let may_be_held = has_cooldown && (history.len() == 1 || (is_skipped && start.is_some()));
        matches!(seen.decision, None | Some(DecisionKind::Accepted))
            && (seen.held_until.is_some() || seen.missing_check.is_some() || may_be_held)
    };

    seen.filter(is_held).map(|seen| &seen.digest).or(by_digest).ok_or_else(|| {
        anyhow!(
            "no cooldown or check holds this digest of {}; run `roadstead image warm` to look for a newer digest, or \
             use --team to apply a team's rules",
            name(explained)
        )
    })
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
