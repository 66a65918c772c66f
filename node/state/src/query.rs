//! Answers every query of the metadata.

use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::query::{Query, QueryResponse};

use crate::records::{outboxes, stories};
use crate::rows::{Rows, RowsError};
use crate::table::{CONTENT_ACCESS, TAGS};
use crate::{dry_run, read, sign_outs};

/// Runs a query. `rows` must be a consistent view of the metadata at the raft log index `revision`.
pub fn run(rows: &dyn Rows, query: &Query, revision: Revision) -> Result<QueryResponse, RowsError> {
    Ok(match query {
        Query::Configuration => QueryResponse::Configuration(read::configuration(rows, revision)?),
        Query::DryRun(proposals) => QueryResponse::DryRun(Box::new(dry_run::run(rows, proposals)?)),
        Query::Route(key) => QueryResponse::Route(read::route(rows, key)?),
        Query::TagEntry { upstream, repository, tag } => {
            QueryResponse::TagEntry(read::tag_entry(rows, *upstream, repository, tag)?)
        }
        Query::NewestTags { upstream, repository } => {
            QueryResponse::NewestTags(read::facts::newest_tags(rows, *upstream, repository)?)
        }
        Query::Facts(query) => QueryResponse::Facts(read::facts::search(rows, query, revision)?),
        Query::FactsCount(group) => QueryResponse::FactsCount(read::facts::count(rows, *group)?),
        Query::InUse(query) => QueryResponse::InUse(read::facts::in_use(rows, query)?),
        Query::Images { group, digests } => {
            QueryResponse::Images(read::related_manifests::images(rows, *group, digests)?)
        }
        Query::Pullers(query) => QueryResponse::Pullers(read::pullers::search(rows, query)?),
        Query::Checks(query) => QueryResponse::Checks(read::checks::of_digests(rows, query)?),
        Query::CheckList(query) => QueryResponse::Checks(read::checks::list(rows, query)?),
        Query::CheckQueue(query) => QueryResponse::CheckQueue(read::checks::queue(rows, query)?),
        Query::Finding(query) => QueryResponse::Finding(read::checks::with_finding(rows, query)?),
        Query::Outboxes(query) => QueryResponse::Outboxes(outboxes::search(rows, query)?),
        Query::NewNotices(keys) => QueryResponse::NewNotices(outboxes::new_notices(rows, keys)?),
        Query::Clients(query) => QueryResponse::Clients(read::pullers::clients(rows, query)?),
        Query::FetchedFrom { upstream, repository } => {
            let prefix = (upstream, repository);
            let has_tag = TAGS.first(rows, prefix, None)?.is_some();
            QueryResponse::FetchedFrom(has_tag || CONTENT_ACCESS.first(rows, prefix, None)?.is_some())
        }
        Query::IsSignedOut { owner, ends_at } => QueryResponse::IsSignedOut(sign_outs::contain(rows, owner, *ends_at)?),
        Query::Content(query) => QueryResponse::Content(read::content(rows, query, revision)?),
        Query::Usage(entry) => QueryResponse::Usage(read::usage(rows, entry)?),
        Query::Entries(query) => QueryResponse::Entries(read::entries(rows, query)?),
        Query::Entry(key) => QueryResponse::Entry(read::entry(rows, key)?),
        Query::EntryCounts => QueryResponse::EntryCounts(read::entry_counts(rows)?),
        Query::Allowances => QueryResponse::Allowances(read::allowances::of_all_groups(rows)?),
        Query::Tokens(group) => QueryResponse::Tokens(read::tokens(rows, *group)?),
        Query::Statistics(query) => QueryResponse::Statistics(read::statistics(rows, query)?),
        Query::Storage(query) => QueryResponse::Storage(read::storage(rows, query)?),
        Query::Objects(query) => QueryResponse::Objects(read::objects(rows, query)?),
        Query::UnknownObjects { region, objects } => {
            QueryResponse::UnknownObjects(read::unknown_objects(rows, region, objects)?)
        }
        Query::Stories(query) => QueryResponse::Stories(stories::search(rows, query)?),
    })
}
