//! The forms that recall a digest, undo its recall, or release it.

use roadstead_api::{DecisionKind, GroupName, Recall, Release, UndoDecisions, v1};

use super::pullers::{digest, group, page};
use crate::components::Form;
use crate::error::Result;
use crate::visit::Visit;

pub async fn change(visit: Visit) -> Result {
    let digests = Vec::from_iter(digest(&visit));
    let (reason, all_groups) = (visit.form.optional("reason"), visit.form.has("all"));
    let request = match visit.form.text("change") {
        "undo" => v1::UNDO_DECISIONS.fields(&UndoDecisions { digests, kind: Some(DecisionKind::Recalled), all_groups }),
        "release" => v1::RELEASE_IMAGES.fields(&Release { images: vec![visit.query.text("image").to_owned()], reason }),
        _ => {
            v1::RECALL_DIGESTS.fields(&Recall { digests, reason: reason.unwrap_or_default(), all_groups, force: false })
        }
    };

    match visit.api.call(request.id(GroupName::Id(group(&visit)))).await {
        Ok(effects) => page(&visit, Form::default(), Some(effects)).await,
        Err(error) => page(&visit, Form::refused(&visit.form, error)?, None).await,
    }
}
