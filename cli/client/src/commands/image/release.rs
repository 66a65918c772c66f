//! `roadstead image release`: lets clients pull a digest that waits because of a cooldown, a check or a hold.
//!
//! A release lifts only what its own group has laid down, so an image may need one from its group and one from the company.

use anyhow::{anyhow, bail, ensure};
use roadstead_api::{Effect, Explanation, GroupName, Release, TagDigest, TagState, v1};
use roadstead_cli_common::api::Api;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::text::{Note, shell_word, short_id};

use super::authority::Authority;
use super::decisions;
use super::digests::{Decisions, DigestArguments, group_of};
use super::lookup::{self, FoundTag, Scope};
use super::tag::{self, find_by_prefix, name};
use crate::consent::Consent;
use crate::error::Result;
use crate::find;
use crate::names::Names;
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
    /// The group whose rules and holds to lift, by ID or path; with `default`, an admin lifts the company's in every
    /// group [default: the registry's group]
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

    let scope = Scope { registry, group: None, team };
    let found = match &group {
        Some(group) => look_up_for(api, group, &image, digest.as_ref(), scope).await?,
        None => lookup::look_up(api, &image, scope).await?,
    };
    found.ensure_not_replaced("release")?;
    let digest = held_digest(&found.named, digest.as_ref())?.clone();
    let skipped = async || {
        let named = found.look_up_again(api).await?.named;
        Ok(skipped_hold(&named, &digest).into_iter().chain(skipped_checks(&named, &digest)).collect())
    };
    consent.ask_about(skipped).await?;

    let group = group.unwrap_or(GroupName::Id(found.group));
    let authority = Authority::over(api, &group).await?;
    let images = vec![format!("{}@{digest}", found.named.name)];
    let request = Release { images, reason: reason.as_ref().map(Note::to_string) };
    api.call("release the digest", v1::RELEASE_IMAGES.id(group.clone()).fields(&request)).await?;

    let reach = match (authority.binds_others, authority.is_admin) {
        (true, true) => " from the company's rules and holds, in every group",
        (true, false) => " in the group `default`. Only an admin's release reaches the other groups",
        (false, _) => "",
    };
    let undo =
        format!("roadstead image release --undo {}{}", cell(short_id(&digest)), find::group_option(api, &group).await);
    let found = found.look_up_again(api).await?;
    say(tag::output(&found, &format!("The digest is released{reach}.\nTo undo this, run: {undo}\n\n")));
    ensure_not_held_by_other(api, &found, &group, &digest).await
}

/// Looks an image up for a release by `group`. The company can release the images of all groups.
async fn look_up_for(
    api: &Api,
    group: &GroupName,
    image: &str,
    start: Option<&String>,
    scope: Scope,
) -> Result<FoundTag> {
    Authority::over(api, group).await?.ensure_may("release an image")?;
    let id = api.call("find the group", v1::SHOW_GROUP.id(group.clone())).await?.id;

    let mut registries = Vec::new();
    if group.is_company() && scope.registry.is_none() {
        registries = lookup::registries_knowing(api, image).await?;
    }

    let mut held: Option<(FoundTag, String)> = None;
    for registry in &registries {
        let in_registry = Scope { registry: Some(registry.to_string()), group: None, team: scope.team.clone() };
        let found = lookup::look_up(api, image, in_registry).await?;
        let Ok(digest) = held_digest(&found.named, start).cloned() else { continue };
        match &held {
            Some((first, of_first)) if (&first.named.name, of_first) != (&found.named.name, &digest) => {
                let names = Names::load(api).await?;
                let [first, other] = [first, &found].map(|found| names.registry(found.query.registry_id));
                bail!(
                    "{} means different images in the registries `{first}` and `{other}`; select one with --registry",
                    cell(image)
                );
            }
            Some(_) => {}
            None => held = Some((found, digest)),
        }
    }
    if let Some((found, _)) = held {
        return Ok(found);
    }

    let registry = scope.registry.or(registries.first().map(u64::to_string));
    let found = lookup::look_up(api, image, Scope { registry, group: Some(id), team: scope.team }).await?;
    ensure!(
        group.is_company() || found.group == id,
        "{} was looked up in a registry of another group; select one with --registry",
        cell(image)
    );
    Ok(found)
}

/// Fails if a digest that `group` has released still waits, which is then because of the other group's rule or hold.
async fn ensure_not_held_by_other(api: &Api, found: &FoundTag, group: &GroupName, digest: &str) -> Result<()> {
    let explained = &found.named;
    let is_waiting = match explained.by_rules.history.iter().find(|seen| seen.digest == digest) {
        Some(seen) => has_obstacle(seen),
        None => matches!(
            explained.by_rules.refusal_state,
            Some(
                TagState::InCooldown
                    | TagState::WaitingForCheck
                    | TagState::FailedCheck
                    | TagState::WaitingForAcceptance
            )
        ),
    };
    if !is_waiting || GroupName::Id(found.group).is_company() {
        return Ok(());
    }

    let registry = shell_word(Names::load(api).await?.registry(found.query.registry_id));
    let prefix =
        if explained.by_rules.history.is_empty() { String::new() } else { format!(" {}", cell(short_id(digest))) };
    let command = format!("roadstead image release {}{prefix} --registry {registry}", shell_word(name(explained)));
    if group.is_company() {
        bail!(
            "clients still do not get the digest, because a rule or hold of their own group applies too; run `{command}`"
        );
    }
    bail!(
        "clients still do not get the digest, because a rule or hold of the group `default` applies too; an admin can \
         lift that with `{command} --group default`"
    )
}

/// Whether a cooldown, a check or a hold keeps a digest from its tag.
fn has_obstacle(seen: &TagDigest) -> bool {
    seen.awaits_acceptance || seen.awaits_confirmation || seen.cooldown_until.is_some() || seen.missing_check.is_some()
}

/// The digest to release: the one that begins with `start`, else the newest.
fn held_digest<'a>(explained: &'a Explanation, start: Option<&'a String>) -> Result<&'a String> {
    let history = &explained.by_rules.history;
    // At a shared upstream, a group cannot see whether a digest is held. It can still release one that it knows.
    let is_hidden = history.is_empty() && explained.upstreams.iter().any(|upstream| upstream.hidden);
    let seen = match start {
        Some(whole) if is_hidden && whole.parse::<Digest>().is_ok() => return Ok(whole),
        Some(_) if is_hidden => None,
        Some(start) => Some(find_by_prefix(explained, start)?),
        None => history.first(),
    };
    // A strict cooldown also holds a name without a tag, such as `alpine@sha256:…`, which has no history.
    let by_digest =
        Some(&explained.reference).filter(|text| text.contains(':') && (is_hidden || explained.refused.is_some()));
    // The first digest at a host is served, but held for a name that another upstream has had before.
    let is_held = |seen: &&TagDigest| {
        // A digest that the tag skips without a visible reason has not been confirmed by its upstream.
        let is_skipped = explained.refused.is_some() || explained.digest.as_ref() != Some(&seen.digest);
        let has_cooldown = explained.by_rules.selected_by.as_ref().is_some_and(|by| by.rule.effect == Effect::Cooldown);
        let may_be_held = has_cooldown && (history.len() == 1 || (is_skipped && start.is_some()));
        has_obstacle(seen) || (may_be_held && !seen.is_recalled() && (seen.decision.is_none() || is_skipped))
    };

    seen.filter(is_held).map(|seen| &seen.digest).or(by_digest).ok_or_else(|| {
        if is_hidden {
            return anyhow!(
                "{} comes from another group's upstream, whose images are shown only after your group has pulled them; \
                 pull it, even if that is refused, and retry after a minute, or give its full digest",
                name(explained)
            );
        }
        if seen.is_some_and(TagDigest::is_recalled) {
            return anyhow!(
                "this digest of {} is recalled, and a release does not lift a recall; `roadstead image recall --list` \
                 shows who recalled it",
                name(explained)
            );
        }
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
