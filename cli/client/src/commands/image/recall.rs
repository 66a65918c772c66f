//! `roadstead image recall`: stops digests, and reports what that has changed and who has got them.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use roadstead_api::{
    DigestVerdict, GroupName, MIRROR_FALLBACK_WARNING, TagFallback, VerdictChange, VerdictEffects, v1,
};
use roadstead_cli_common::api::Api;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits;
use roadstead_proto::text::Note;
use roadstead_proto::text::{counted, short_id};

use super::discovery::text_file;
use super::who;
use crate::error::{InputError, Result};
use crate::find;
use crate::output::{Column, CommandOutput, cell, joined, optional, time};

pub(super) const LONG_ABOUT: &str = "\
Stop serving digests, and show who has got them

A recalled digest is served under no name, in no registry of the group, and neither are its platforms. Its tags fall back to the
last good image. It need not have been seen yet. The command fails if a gateway does not confirm the recall.

Without digests, it lists the recalled and released ones.";

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Digests, alone or after a name and @
    #[arg(value_name = "DIGEST")]
    digests: Vec<String>,
    /// Also those in this file, one on each line; # begins a comment, and - is standard input
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Why; clients and the audit log show it
    #[arg(long, value_name = "TEXT")]
    reason: Option<Note>,
    /// Remove the verdicts on these digests
    #[arg(long, conflicts_with = "reason")]
    undo: bool,
    /// The group, by number or path [default: that of the default registry]
    #[arg(long)]
    group: Option<GroupName>,
    /// In all groups; for admins
    #[arg(long, conflicts_with = "group")]
    all_groups: bool,
    /// Recall a digest even if the cache knows it only as an image ID or a layer
    #[arg(long, conflicts_with = "undo")]
    force: bool,
}

const COLUMNS: [Column<DigestVerdict>; 5] = [
    ("DIGEST", |verdict| cell(&verdict.digest)),
    ("VERDICT", |verdict| {
        let mut words = vec![verdict.kind.to_string()];
        if let Some(name) = &verdict.name {
            words.push(format!("as {name}"));
        } else if verdict.group_id.is_none() {
            words.push("in all groups".to_owned());
        }
        if let Some(cause) = &verdict.cause {
            words.push(format!("with {}", short_id(cause)));
        }
        if verdict.is_incomplete {
            words.push("(incomplete: repeat the recall)".to_owned());
        }
        cell(words.join(" "))
    }),
    ("AT", |verdict| time(&verdict.at)),
    ("BY", |verdict| cell(&verdict.author)),
    ("REASON", |verdict| optional(verdict.reason.as_ref())),
];

pub(super) async fn run(api: &Api, flags: Flags, say: impl Fn(CommandOutput)) -> Result<()> {
    let Flags { digests: mut texts, file, reason, undo, group, all_groups, force } = flags;
    let is_list = texts.is_empty() && file.is_none() && reason.is_none() && !undo;
    if let Some(path) = file {
        let text = if path == Path::new("-") { text_file::read(std::io::stdin()) } else { text_file::open(&path) };
        let text = text.map_err(|source| InputError::Read { path, source })?;
        let lines = text.trim_start_matches('\u{feff}').lines().filter_map(|line| line.split('#').next());
        texts.extend(lines.flat_map(str::split_whitespace).map(str::to_owned));
    }

    // All digests are checked first, so that a long list is not recalled in part.
    let parse = |text: &String| {
        let digest = text.rsplit('@').next().unwrap_or_default().parse::<Digest>();
        digest.map(|digest| digest.to_string()).map_err(|_| {
            InputError::Invalid(format!(
                "`{}` is not a digest, which is sha256: and 64 hexadecimal digits; `roadstead tag history` \
                 shows those of a tag",
                cell(text)
            ))
        })
    };
    let digests: Vec<_> = texts.iter().map(parse).collect::<Result<_, _>>()?;

    let group = find::group(api, group).await?;
    if is_list {
        let verdicts = api.list("list the verdicts", v1::LIST_VERDICTS.id(group)).await?;
        say(CommandOutput::list(&COLUMNS, verdicts, "No digest is recalled or released."));
        return Ok(());
    }

    if digests.is_empty() || (reason.is_none() && !undo) {
        bail!(InputError::Invalid("a recall needs at least one digest, and --reason or --undo".to_owned()));
    }

    let scope = if all_groups { "all groups".to_owned() } else { describe_scope(api, &group).await? };
    let mut unconfirmed = Vec::new();
    let mut incomplete = Vec::new();
    for batch in digests.chunks(limits::DIGESTS_MAX) {
        let mut change = VerdictChange {
            reason: reason.as_ref().map(Note::to_string),
            all_groups,
            force,
            ..VerdictChange::default()
        };
        if undo {
            change.undo = batch.to_vec();
        } else {
            change.recall = batch.to_vec();
        }
        let action = if undo { "undo the recall" } else { "recall the digests" };
        let effects = api.call(action, v1::CHANGE_VERDICTS.id(group.clone()).fields(&change)).await?;

        let number = counted(batch.len() as u64, "digest");
        let text = if undo {
            format!("Removed the verdicts on {number}.\n")
        } else {
            format!("Recalled {number} in {scope}.\n{}", report(&effects))
        };
        incomplete.extend(effects.incomplete.iter().cloned());
        unconfirmed.clone_from(&effects.unconfirmed_gateways);
        say(CommandOutput::new(text, effects.into_json()));
    }

    ensure!(
        incomplete.is_empty(),
        "these indexes are recalled, but there was no room to recall all of their platforms: {}. Recall the platforms \
         that are still served by their own digests, and then run this command again",
        joined(incomplete)
    );
    ensure!(
        unconfirmed.is_empty(),
        "the change is stored, but these gateways have not confirmed it: {}. If one still runs, it serves as \
         before; take it out of the load balancer, or run the command again",
        joined(unconfirmed)
    );
    Ok(())
}

/// Names the group, and says if the caller knows of others, which a recall does not reach.
async fn describe_scope(api: &Api, group: &GroupName) -> Result<String> {
    let path = api.call("find the group", v1::SHOW_GROUP.id(group.clone())).await?.into_value().path;
    let has_others = api.list("list the groups", v1::LIST_GROUPS).await?.len() > 1;
    let others = if has_others { ", but not in other groups; for those, an admin adds --all-groups" } else { "" };
    Ok(format!("all registries of the group `{}`{others}", cell(path)))
}

fn report(effects: &VerdictEffects) -> String {
    let still_served = if effects.incomplete.is_empty() {
        "Platforms that are still served, because an earlier image has them too"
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
        let _ = writeln!(text, "\nThe cache lacks {number}; their platforms and indexes are recalled when first seen.");
    }

    text += if effects.tags.is_empty() { "\nNo tag has changed.\n" } else { "\nTags:\n" };
    for tag in &effects.tags {
        let now = match &tag.digest {
            Some(digest) => format!("went back to {digest}"),
            None => "is refused, because it has no acceptable image".to_owned(),
        };
        let _ = writeln!(text, "  {} {}", cell(&tag.image), cell(now));
    }
    text += &pin_advice(&effects.tags);
    format!("{text}\n{}\n{}\n", who::text(&effects.pulled), MIRROR_FALLBACK_WARNING.replace(". ", ".\n"))
}

/// Offers the pins that keep the publisher from moving the affected tags again.
fn pin_advice(tags: &[TagFallback]) -> String {
    let pin = |tag: &TagFallback| {
        let digest = tag.digest.as_ref()?;
        Some(format!("  roadstead tag pin {} {} --reason 'compromised publisher'\n", cell(&tag.image), cell(digest)))
    };
    let pins: String = tags.iter().filter_map(pin).collect();
    if pins.is_empty() {
        return pins;
    }
    format!(
        "\nAn attacker who still controls the account can push another image. To prevent that, pin the tags:\n{pins}"
    )
}
