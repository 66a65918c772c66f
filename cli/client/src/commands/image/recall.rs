//! `roadstead image recall`: stops digests, and reports what that has changed and who has got them.

use std::fmt::Write as _;

use anyhow::ensure;
use roadstead_api::{DecisionEffects, GroupName, MIRROR_FALLBACK_WARNING, Recall, v1};
use roadstead_cli_common::api::Api;
use roadstead_proto::limits;
use roadstead_proto::text::{Note, counted};

use super::digests::{DigestArguments, ResolvedDigests};
use super::who;
use crate::commands::verdict::ensure_confirmed;
use crate::error::Result;
use crate::output::{CommandOutput, cell, joined};

pub(super) const LONG_ABOUT: &str = "\
Block digests, and show who has pulled them

A recalled digest and its platform images are blocked under every name, in all of the group's registries. Its tags
serve the last good image, and get no new one until you run `roadstead image accept`. You can recall a
digest before Roadstead has seen it. The command fails if any gateway does not confirm the recall.

If you pass a tag, its newest digest is recalled. Use `roadstead verdict list` to see all recalls, and `roadstead
verdict delete` to undo one.";

const NEXT_PUSH_NOTE: &str = "\
If this was a tag's newest image, the next one is held until you run `roadstead image accept`.
A tag that has no earlier image takes the next one at once.";

#[derive(Debug, clap::Args)]
pub struct Flags {
    #[command(flatten)]
    digests: DigestArguments,
    /// The reason, which is shown to clients and recorded in the audit log
    #[arg(long, value_name = "TEXT")]
    reason: Note,
    /// Recall a digest even if the cache knows it only as an image ID or a layer
    #[arg(long)]
    force: bool,
}

pub(super) async fn run(api: &Api, Flags { digests, reason, force }: Flags, say: impl Fn(CommandOutput)) -> Result<()> {
    let ResolvedDigests { digests, group, all_groups } = digests.resolve(api).await?;

    let scope = if all_groups { "all groups".to_owned() } else { describe_scope(api, &group).await? };
    let mut unconfirmed = Vec::new();
    let mut incomplete = Vec::new();
    for batch in digests.chunks(limits::DIGESTS_MAX) {
        let recall = Recall { digests: batch.to_vec(), reason: reason.to_string(), all_groups, force };
        let effects = api.call("recall the digests", v1::RECALL_DIGESTS.id(group.clone()).fields(&recall)).await?;

        let text = format!(
            "Recalled {} in {scope}.\n{}\n`roadstead verdict list` shows all recalls, and `roadstead verdict delete` undoes one.\n",
            counted(batch.len() as u64, "digest"),
            report(&effects)
        );
        incomplete.extend(effects.incomplete.iter().cloned());
        unconfirmed.clone_from(&effects.unconfirmed_gateways);
        say(CommandOutput::new(text, effects.into_json()));
    }

    ensure!(
        incomplete.is_empty(),
        "these indexes were recalled, but a limit was reached before all of their platforms could be recalled: {}. \
         Recall the platforms that are still served by their own digests, and then run this command again",
        joined(incomplete)
    );
    ensure_confirmed(&unconfirmed)
}

/// Names the group, and says if the caller knows of others, which a recall does not reach.
async fn describe_scope(api: &Api, group: &GroupName) -> Result<String> {
    let path = api.call("find the group", v1::SHOW_GROUP.id(group.clone())).await?.into_value().path;
    let has_others = api.list("list the groups", v1::LIST_GROUPS).await?.len() > 1;
    let others = if has_others { ", but not in other groups (an admin can add --all-groups)" } else { "" };
    Ok(format!("all registries of the group `{}`{others}", cell(path)))
}

fn report(effects: &DecisionEffects) -> String {
    let still_served = if effects.incomplete.is_empty() {
        "Platforms that are still served, because an earlier image also contains them"
    } else {
        "Platforms that are still served"
    };

    let mut text = String::new();
    for (title, digests) in
        [("Platforms and indexes that were recalled too", &effects.also_recalled), (still_served, &effects.spared)]
    {
        if !digests.is_empty() {
            let _ = writeln!(text, "\n{title}:");
        }
        text.extend(digests.iter().map(|digest| format!("  {}\n", cell(digest))));
    }

    if !effects.uncached.is_empty() {
        let number = counted(effects.uncached.len() as u64, "digest");
        let _ = writeln!(
            text,
            "\nNot in the cache: {number}. Their platforms and indexes will be recalled when they are first seen."
        );
    }

    text += if effects.tags.is_empty() { "\nNo tags were affected.\n" } else { "\nTags:\n" };
    for tag in &effects.tags {
        let now = match &tag.digest {
            Some(digest) => format!("went back to {digest}"),
            None => "is refused, because it has no acceptable image".to_owned(),
        };
        let _ = writeln!(text, "  {} {}", cell(&tag.image), cell(now));
    }
    if !effects.tags.is_empty() {
        let _ = writeln!(text, "\n{NEXT_PUSH_NOTE}");
    }
    format!("{text}\n{}\n{MIRROR_FALLBACK_WARNING}\n", who::text(&effects.pulled))
}
