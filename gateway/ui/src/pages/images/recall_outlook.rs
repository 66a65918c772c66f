//! Tells the visitor of the recall form what the affected tags would serve.

use std::time::Duration;

use askama::Template;
use roadstead_api::{GroupName, RecallPreview, RecallPreviewQuery, RecalledTag, v1};

use crate::components::{ImageName, Prose, Sign, State};
use crate::format::short_id;
use crate::visit::Visit;

/// How long the form waits for the preview. A recall is urgent, and works without one.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(3);
/// The most tags that the form lists.
const TAGS_SHOWN: usize = 10;

#[derive(Template)]
#[template(path = "images/recall_outlook.html")]
pub struct RecallOutlook {
    /// `None` if it could not be read.
    preview: Option<RecallPreview>,
}

html_safe!(RecallOutlook);

impl RecallOutlook {
    pub async fn read(visit: &Visit, group: u64, digest: &str) -> Self {
        let query = RecallPreviewQuery { digest: digest.to_owned() };
        let call = visit.api.call(v1::PREVIEW_RECALL.id(GroupName::Id(group)).fields(&query));
        let answer = tokio::time::timeout(PREVIEW_TIMEOUT, call).await;
        Self { preview: answer.ok().and_then(Result::ok) }
    }
}

/// What a tag would get, to follow its name in a sentence.
fn result(tag: &RecalledTag) -> Prose {
    let result = match (&tag.digest, &tag.restriction) {
        (Some(digest), _) => format!("will serve `{}`", short_id(digest)),
        (None, Some(restriction)) => format!("will still be {restriction}"),
        (None, None) => "will be refused, because it has no other image to serve".to_owned(),
    };
    let clients = tag.clients.as_ref().map(|clients| format!(" (for {clients})")).unwrap_or_default();
    Prose::verbatim(format!("{result}{clients}."))
}
