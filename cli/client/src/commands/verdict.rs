//! `roadstead verdict`: lists and undoes the recalls and releases of digests.

use anyhow::ensure;
use roadstead_api::{DigestDecision, GroupName, UndoDecisions, v1};
use roadstead_cli_common::api::Api;
use roadstead_proto::limits;
use roadstead_proto::text::{counted, short_id};

use super::image::digests::{DigestArguments, ResolvedDigests};
use crate::error::Result;
use crate::find;
use crate::output::{Column, CommandOutput, cell, joined, rows_with_reasons, time};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the recalled and released digests
    List {
        /// The group, by ID or path [default: the default registry's group]
        #[arg(long)]
        group: Option<GroupName>,
    },
    /// Undo the recall or release of digests
    #[command(alias = "undo")]
    Delete(DigestArguments),
}

const AFTER_UNDO: &str = "\
A digest that was recalled can be pulled again, also by its tags, unless a rule or another recall still blocks it.
A digest that was released is subject to cooldowns and checks again.
To see which digest a tag serves now, run `roadstead image history IMAGE`.
";

const COLUMNS: [Column<DigestDecision>; 4] = [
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
];

pub async fn run(api: &Api, command: Command, say: impl Fn(CommandOutput)) -> Result<()> {
    match command {
        Command::List { group } => {
            let group = find::group(api, group).await?;
            let verdicts = api.list("list the verdicts", v1::LIST_DECISIONS.id(group)).await?;
            let text = if verdicts.is_empty() {
                "No digests are recalled or released.\n".to_owned()
            } else {
                rows_with_reasons(&COLUMNS, &verdicts, |verdict| verdict.reason.clone())
            };
            say(CommandOutput::new(text, verdicts.into_json()));
            Ok(())
        }
        Command::Delete(arguments) => {
            let ResolvedDigests { digests, group, all_groups } = arguments.resolve(api).await?;
            let mut unconfirmed = Vec::new();
            for batch in digests.chunks(limits::DIGESTS_MAX) {
                let undo = UndoDecisions { digests: batch.to_vec(), kind: None, all_groups };
                let effects =
                    api.call("delete the verdicts", v1::UNDO_DECISIONS.id(group.clone()).fields(&undo)).await?;
                unconfirmed.clone_from(&effects.unconfirmed_gateways);

                let text = format!("Deleted the verdicts on {}.\n{AFTER_UNDO}", counted(batch.len() as u64, "digest"));
                say(CommandOutput::new(text, effects.into_json()));
            }
            ensure_confirmed(&unconfirmed)
        }
    }
}

/// Fails if some gateways have not confirmed a change.
pub(super) fn ensure_confirmed(unconfirmed: &[String]) -> Result<()> {
    ensure!(
        unconfirmed.is_empty(),
        "the change was saved, but these gateways have not confirmed it: {}. If any of them is still running, it does \
         not apply the change until it reaches the leader again; keep clients away from it until then. To stop \
         counting one that is gone for good, run `roadstead cluster remove --gateway NAME`",
        joined(unconfirmed)
    );
    Ok(())
}
