//! The options `--list` and `--undo` of `image recall` and `image release`.

use roadstead_api::{DecisionKind, DigestDecision, GroupName, UndoDecisions, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::text_forms::with_short_digests;
use roadstead_proto::limits;
use roadstead_proto::text::short_id;
use serde_json::json;

use super::digests::{Decisions, DigestArguments, ResolvedDigests};
use crate::confirmation::ensure_confirmed;
use crate::error::Result;
use crate::output::{Column, CommandOutput, cell, exact_time, rows_with_reasons};

const RECALL_UNDONE: &str = "\
Undid the recall. The image can be pulled again, unless a rule or another recall blocks it.
If it had been released, cooldowns and checks apply to it again.
A repository that was held only because of this recall is no longer held.";

const ADMINS_RELEASE_STAYS: &str =
    "Undid the release for this group. The image is also released for all groups, which only an admin can undo.";

const COLUMNS: [Column<DigestDecision>; 4] = [
    ("DIGEST", |decision| cell(with_short_digests(&decision.digest))),
    ("STATE", |decision| {
        let mut words = vec![decision.kind.to_string()];
        if let Some(name) = &decision.name {
            words.push(format!("as {name}"));
        } else if decision.group_id.is_none() {
            words.push("in all groups".to_owned());
        }
        if let Some(group) = decision.only_in {
            let group = GroupName::Id(group);
            words.push(if group.is_company() {
                "only in default".to_owned()
            } else {
                format!("only in group {group}")
            });
        }
        if let Some(cause) = &decision.cause {
            words.push(format!("with {}", short_id(cause)));
        }
        if decision.is_incomplete {
            words.push("(incomplete: repeat the recall)".to_owned());
        }
        cell(words.join(" "))
    }),
    ("WHEN", |decision| exact_time(&decision.at)),
    ("BY", |decision| cell(&decision.author)),
];

pub(super) async fn list(api: &Api, group: GroupName, wanted: Decisions) -> Result {
    let mut decisions = api.list("list the recalls and releases", v1::LIST_DECISIONS.id(group)).await?.into_value();
    decisions.retain(|decision| wanted.include(decision.kind));

    let text = if decisions.is_empty() {
        format!("No digests are {}.\n", wanted.adjective())
    } else {
        rows_with_reasons(&COLUMNS, &decisions, |decision| decision.reason.clone())
    };
    Ok(CommandOutput::new(text, json!(decisions)).with_fields_of::<DigestDecision>())
}

/// Whether one of `digests` is released. This follows a change that has succeeded, so a failure is not reported.
async fn has_release(api: &Api, group: &GroupName, digests: &[String]) -> bool {
    let all = api.list("list the recalls and releases", v1::LIST_DECISIONS.id(group.clone())).await;
    all.is_ok_and(|all| all.iter().any(|other| other.kind == DecisionKind::Released && digests.contains(&other.digest)))
}

pub(super) async fn undo(
    api: &Api,
    arguments: DigestArguments,
    undone: Decisions,
    say: impl Fn(CommandOutput),
) -> Result<()> {
    let ResolvedDigests { digests, group, all_groups, authority } = arguments.resolve(api, Some(undone)).await?;
    let (kind, action, done) = match undone {
        Decisions::Recalls => (DecisionKind::Recalled, "undo the recall", RECALL_UNDONE),
        Decisions::Releases => {
            (DecisionKind::Released, "undo the release", "The image is no longer released, so it can be held again.")
        }
    };

    let mut unconfirmed = Vec::new();
    for batch in digests.chunks(limits::DIGESTS_MAX) {
        let digests = batch.iter().map(|resolved| resolved.digest.clone()).collect();
        let undo = UndoDecisions { digests, kind: Some(kind), all_groups, if_recalled_by: None };
        let effects = api.call(action, v1::UNDO_DECISIONS.id(group.clone()).fields(&undo)).await?;
        unconfirmed.clone_from(&effects.unconfirmed_gateways);

        let is_still_released = authority.needs_admin() && has_release(api, &group, &undo.digests).await;
        let done = if is_still_released { ADMINS_RELEASE_STAYS } else { done };
        let text = format!("{done}\nTo see which digest a tag serves now, run `roadstead image history IMAGE`.\n");
        say(CommandOutput::new(text, effects.into_json()));
    }
    ensure_confirmed(&unconfirmed)
}
