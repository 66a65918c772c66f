//! The forms that recall a digest, undo its recall, or release it.

use roadstead_api::{DecisionKind, GroupName, Recall, Release, UndoDecisions, v1};

use super::pullers::{digest, group, has_group_path, page, repository};
use crate::components::Form;
use crate::error::{PageError, Result};
use crate::visit::Visit;

pub async fn change(visit: Visit) -> Result {
    if has_group_path(&visit) {
        return Err(PageError::not_found());
    }

    let digests = Vec::from_iter(digest(&visit));
    let (reason, all_groups) = (visit.form.optional("reason"), visit.form.has("all"));
    let request = match visit.form.text("change") {
        "undo" => v1::UNDO_DECISIONS.fields(&UndoDecisions {
            digests,
            kind: Some(DecisionKind::Recalled),
            all_groups,
            if_recalled_by: visit.form.time("recalled_at"),
        }),
        "release" => v1::RELEASE_IMAGES.fields(&Release { images: vec![visit.query.text("image").to_owned()], reason }),
        _ => {
            // With its name, the repository is held even if Roadstead has not seen the digest there.
            let prefix = repository(&visit).map(|name| format!("{name}@")).unwrap_or_default();
            v1::RECALL_DIGESTS.fields(&Recall {
                digests: digests.iter().map(|digest| format!("{prefix}{digest}")).collect(),
                reason: reason.unwrap_or_default(),
                all_groups,
                force: false,
                no_hold: visit.form.has("no_hold"),
            })
        }
    };

    // A recall is undone in the group that made it, which may be the company.
    let group = visit.form.parsed("author").unwrap_or_else(|| group(&visit));
    match visit.api.call(request.id(GroupName::Id(group))).await {
        Ok(effects) => page(&visit, Form::default(), Some(effects)).await,
        Err(error) => page(&visit, Form::refused(&visit.form, error)?, None).await,
    }
}
