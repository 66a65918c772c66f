//! The forms that recall a digest, release it, or undo either.

use roadstead_api::{VerdictChange, v1};

use super::pullers::{digest, group, page};
use crate::components::Form;
use crate::error::Result;
use crate::visit::Visit;

pub async fn change(visit: Visit) -> Result {
    let digests = Vec::from_iter(digest(&visit).map(str::to_owned));
    let mut change = VerdictChange {
        reason: visit.form.optional("reason"),
        all_groups: visit.form.has("all"),
        ..VerdictChange::default()
    };
    match visit.form.text("change") {
        "undo" => change.undo = digests,
        "release" => change.release = vec![visit.query.text("image").to_owned()],
        _ => change.recall = digests,
    }

    match visit.api.call(v1::CHANGE_VERDICTS.id(group(&visit)).fields(&change)).await {
        Ok(effects) => page(&visit, Form::default(), Some(effects)).await,
        Err(error) => page(&visit, Form::refused(&visit.form, error)?, None).await,
    }
}
