//! `roadstead image recall`: stops digests, and reports what that has changed and who has got them.

use std::fmt::Write as _;

use anyhow::ensure;
use roadstead_api::{DecisionEffects, GroupName, MIRROR_FALLBACK_WARNING, Recall, v1};
use roadstead_cli_common::api::Api;
use roadstead_proto::limits;
use roadstead_proto::text::{Note, counted, shell_word, short_id};

use super::authority::Authority;
use super::digests::{Decisions, DigestArguments, ResolvedDigest, ResolvedDigests, group_of};
use super::{accept, decisions, who};
use crate::confirmation::ensure_confirmed;
use crate::error::Result;
use crate::find;
use crate::output::{CommandOutput, cell, joined};

pub(super) const LONG_ABOUT: &str = "\
Block digests, and show who has pulled them

A recalled digest and its platform images are blocked under every name, in all of the group's registries. A recall
in the group `default` binds every group. You can recall a digest before Roadstead has seen it. The command fails if any
gateway does not confirm the recall.

The digest's repository is held, because an attacker may still control it: its tags serve the images that they had
before, and new tags are refused, until you run `roadstead image accept`. If you still trust the publisher, for example
after a broken build of your own, add --no-hold.

If you pass a tag, its newest digest is recalled.

Examples:
  roadstead image recall node:22 --reason 'steals credentials'
  roadstead image recall shop/web:41 --reason 'broken build' --no-hold
  roadstead image recall --list
  roadstead image recall --undo 9afe8af6ac7f";

const NOT_HELD: &str = "No repository is held, so the next image that is pushed will be served.\n";

#[derive(Debug, clap::Args)]
pub struct Flags {
    #[command(flatten)]
    digests: DigestArguments,
    /// The reason, which is shown to clients and recorded in the audit log
    #[arg(long, value_name = "TEXT", required_unless_present_any = ["list", "undo"])]
    reason: Option<Note>,
    /// Let the repository keep getting new images, because you still trust its publisher
    #[arg(long, conflicts_with_all = ["list", "undo"])]
    no_hold: bool,
    /// List the recalled digests
    #[arg(long, conflicts_with_all = ["images", "file", "all_groups", "reason", "undo", "force"])]
    list: bool,
    /// Undo the recall of these digests
    #[arg(long, conflicts_with_all = ["reason", "force"])]
    undo: bool,
    /// Recall a digest even if the cache knows it only as an image ID or a layer
    #[arg(long)]
    force: bool,
}

pub(super) async fn run(api: &Api, flags: Flags, say: impl Fn(CommandOutput)) -> Result<()> {
    let Flags { digests, reason, no_hold, list, undo, force } = flags;

    if list {
        let group = group_of(api, digests.group, digests.registry.as_deref()).await?;
        return decisions::list(api, group, Decisions::Recalls).await.map(say);
    }
    if undo {
        return decisions::undo(api, digests, Decisions::Recalls, say).await;
    }

    let reason = reason.expect("clap requires a reason for a recall").to_string();
    let resolved = digests.resolve(api, None).await?;
    let request = Recall { digests: Vec::new(), reason, all_groups: resolved.all_groups, force, no_hold };
    recall(api, resolved, &request, say).await
}

/// Sends `request` for each batch of the digests.
async fn recall(api: &Api, resolved: ResolvedDigests, request: &Recall, say: impl Fn(CommandOutput)) -> Result<()> {
    let options = scope_options(api, &resolved).await;
    let undo = undo_advice(&resolved, &options);
    let ResolvedDigests { digests, group, all_groups, authority } = resolved;

    let scope = if all_groups { "all groups".to_owned() } else { describe_scope(api, &group, &authority).await? };
    let mut unconfirmed = Vec::new();
    let mut incomplete = Vec::new();
    for batch in digests.chunks(limits::DIGESTS_MAX) {
        let recall = Recall { digests: batch.iter().map(with_repository).collect(), ..request.clone() };
        let effects = api.call("recall the digests", v1::RECALL_DIGESTS.id(group.clone()).fields(&recall)).await?;

        let is_unheld = request.no_hold && effects.holds.is_empty();
        let holds = if is_unheld { NOT_HELD.to_owned() } else { holds(&effects, &options, &authority) };
        let pins = overruled_pins(api, &group, batch, &effects).await;
        let text = format!(
            "Recalled {} in {scope}.\n{}{pins}\n{}\n{holds}{undo}\n",
            counted(batch.len() as u64, "digest"),
            report(&effects),
            who::text(&effects.pulled)
        );
        incomplete.extend(effects.incomplete.iter().cloned());
        unconfirmed.clone_from(&effects.unconfirmed_gateways);
        say(CommandOutput::new(text, effects.into_json()));
    }

    ensure!(
        incomplete.is_empty(),
        "these digests were recalled, but a limit was reached before all of their platforms could be recalled and all of \
         their repositories held: {}. Recall the platforms that are still served by their own digests, or make room in the \
         configuration, and then run this command again",
        joined(incomplete)
    );
    ensure_confirmed(&unconfirmed)
}

/// Names the group if there are several, and says if the caller knows of others, which a recall does not reach.
async fn describe_scope(api: &Api, group: &GroupName, authority: &Authority) -> Result<String> {
    if !authority.has_groups {
        return Ok("all registries".to_owned());
    }
    if authority.binds_others {
        return Ok("all groups".to_owned());
    }

    let path = api.call("find the group", v1::SHOW_GROUP.id(group.clone())).await?.into_value().path;
    let has_others = api.list("list the groups", v1::LIST_GROUPS).await?.len() > 1;
    let others = if has_others { ", but not in other groups (--group default binds them all)" } else { "" };
    Ok(format!("all registries of the group `{}`{others}", cell(path)))
}

fn with_repository(ResolvedDigest { digest, repository }: &ResolvedDigest) -> String {
    repository.as_ref().map_or_else(|| digest.clone(), |name| format!("{name}@{digest}"))
}

/// The options with which a further command applies to the same groups.
async fn scope_options(api: &Api, recalled: &ResolvedDigests) -> String {
    if recalled.all_groups { " --all-groups".to_owned() } else { find::group_option(api, &recalled.group).await }
}

fn undo_advice(recalled: &ResolvedDigests, options: &str) -> String {
    let who = if recalled.authority.needs_admin() { "ask an admin to " } else { "" };
    let [only] = &recalled.digests[..] else {
        return format!("To undo this, {who}repeat the command with --undo instead of --reason.");
    };
    format!("To undo this, {who}run: roadstead image recall --undo {}{options}", cell(short_id(&only.digest)))
}

/// Names the group's pins to a recalled image. During a hold, they keep their tags from newer images.
async fn overruled_pins(api: &Api, group: &GroupName, batch: &[ResolvedDigest], effects: &DecisionEffects) -> String {
    // The recall has been made, so its report must not be lost.
    let Ok(rules) = api.call("list the rules", v1::LIST_GROUP_RULES.id(group.clone())).await else {
        return "The pins could not be checked. `roadstead rule list` shows them.\n".to_owned();
    };

    let mut text = String::new();
    for rule in rules.iter() {
        let (Some(tag), Some(digest)) = (&rule.tag, &rule.digest) else { continue };
        let is_recalled = batch.iter().any(|given| given.digest == *digest) || effects.also_recalled.contains(digest);
        if !is_recalled {
            continue;
        }

        let image = format!("{}:{tag}", rule.image);
        let _ = writeln!(text, "The recall overrules the pin of {}.", cell(&image));
        if effects.holds.iter().any(|hold| hold.name == rule.image) {
            text += "During the hold, the tag gets no image that is newer than the pinned one, even if you\n\
                     remove the pin. To allow one, check it, and then run:\n";
            let _ = writeln!(text, "  roadstead image release {} DIGEST", cell(shell_word(&image)));
        }
    }
    text
}

/// Says which repositories are held, and which of their images are suspect but not recalled.
fn holds(effects: &DecisionEffects, options: &str, authority: &Authority) -> String {
    let mut text = String::new();
    if !effects.later.images.is_empty() || effects.later.has_more {
        text += "These images appeared after a recalled one, and are not recalled. Check them,\nand recall them too if needed:\n";
        text += &accept::new_images(&effects.later.images);
        if effects.later.has_more {
            text += "  This list is incomplete. `roadstead image history` shows any tag's images.\n";
        }
        text += "\n";
    }

    if effects.holds.is_empty() {
        return text
            + "No repository is held yet. One will be as soon as a recalled digest is seen in\nit. To hold one now, recall HOST/REPOSITORY@DIGEST.\n";
    }
    for hold in &effects.holds {
        let _ = writeln!(text, "Held: {}", cell(&hold.name));
    }
    let who = if authority.needs_admin() { "ask an admin to " } else { "" };
    let _ = writeln!(text, "Its tags get no new images. When you trust the publisher again, {who}run:");
    for hold in &effects.holds {
        let _ = writeln!(text, "  roadstead image accept {}{options}", cell(shell_word(&hold.name)));
    }
    text
}

/// Says what the tags serve now, and where the recall falls short.
fn report(effects: &DecisionEffects) -> String {
    let mut text = String::new();
    for tag in &effects.tags {
        let now = match (&tag.digest, &tag.restriction) {
            (_, Some(restriction)) => format!("is still {restriction}"),
            (Some(digest), None) => format!("went back to {digest}"),
            (None, None) => "is refused, because it has no earlier image to serve".to_owned(),
        };
        let clients = tag.clients.as_ref().map(|clients| format!(" (for {})", cell(clients))).unwrap_or_default();
        let _ = writeln!(text, "  {}{clients} {}", cell(&tag.image), cell(now));
    }
    if effects.has_more_tags {
        text += "  The recall also applies to further tags, which are too many to list.\n";
    } else if effects.tags.is_empty() {
        text += "No tags were affected.\n";
    }
    if !effects.holds.is_empty() && effects.tags.iter().any(|tag| tag.digest.is_some()) {
        text += "A previous image may be the attacker's too. Check `roadstead image history`.\n";
    }
    if refuses_pulls(effects) {
        let _ = writeln!(text, "{MIRROR_FALLBACK_WARNING}");
    }

    if !effects.uncached.is_empty() {
        let number = counted(effects.uncached.len() as u64, "digest");
        let _ =
            writeln!(text, "Not in the cache: {number}. Their platforms will be recalled when they are first seen.");
    }
    if !effects.spared.is_empty() {
        let cause = if effects.incomplete.is_empty() { ", because an earlier image also contains them" } else { "" };
        let _ = writeln!(text, "\nPlatforms that are still served{cause}:");
        text.extend(effects.spared.iter().map(|digest| format!("  {}\n", cell(digest))));
    }
    text
}

/// Whether some clients are likely to get a refusal instead of an earlier image. Only a refusal sends a client to the origin.
fn refuses_pulls(effects: &DecisionEffects) -> bool {
    effects.tags.is_empty()
        || effects.has_more_tags
        || effects.tags.iter().any(|tag| tag.digest.is_none())
        || effects.pulled.pullers.iter().any(|puller| puller.tags.is_empty())
}
