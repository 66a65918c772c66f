//! The tags of a repository that can be served without its upstream.

use roadstead_proto::cache::entry::TagEntry;
use roadstead_proto::image::tag_history::TagHistory;
use roadstead_proto::metadata::query::{StoredTag, StoredTagsQuery};

use super::single::{content_access, upstream};
use crate::rows::{Rows, RowsError};
use crate::table::TAGS;

/// The most tags in an answer, which then has about a megabyte.
const TAGS_MAX: usize = 10_000;
const TAGS_PAGE: usize = 1000;

pub(crate) fn of_repository(rows: &dyn Rows, query: &StoredTagsQuery) -> Result<Vec<StoredTag>, RowsError> {
    let Some(upstream) = upstream(rows, query.upstream)? else { return Ok(Vec::new()) };

    let mut tags = Vec::new();
    for page in TAGS.pages(rows, (upstream.id, &query.repository), None, TAGS_PAGE) {
        for row in page? {
            let (_, _, tag) = row.key()?;
            let entry = TagEntry { history: TagHistory::default(), upstream_etag: None, ..row.value()? };
            if tag.subject().is_none() && content_access(rows, &upstream, &query.repository, &entry.digest)?.is_some() {
                tags.push(StoredTag { tag, entry });
            }
            if tags.len() == TAGS_MAX {
                return Ok(tags);
            }
        }
    }
    Ok(tags)
}
