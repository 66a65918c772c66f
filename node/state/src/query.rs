//! Answers every query of the metadata.

use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery, Query as _};

use crate::records::{outboxes, platforms, stories};
use crate::rows::{Rows, RowsError};
use crate::{dry_run, read, sign_outs};

/// Runs a query. `rows` must be a consistent view of the metadata at the raft log index `revision`.
pub fn run(rows: &dyn Rows, query: &AnyQuery, revision: Revision) -> Result<AnyAnswer, RowsError> {
    Ok(match query {
        AnyQuery::Configuration(query) => query.answer(read::configuration(rows, revision)?),
        AnyQuery::DryRun(query) => query.answer(Box::new(dry_run::run(rows, &query.0)?)),
        AnyQuery::Source(query) => query.answer(crate::cache::sources::read(rows, &query.0)?),
        AnyQuery::Sources(query) => query.answer(crate::cache::sources::page(rows, query)?),
        AnyQuery::Route(query) => query.answer(read::route(rows, &query.0)?),
        AnyQuery::TagEntry(query) => {
            query.answer(read::tag_entry(rows, query.upstream, &query.repository, &query.tag)?)
        }
        AnyQuery::Rejections(query) => query.answer(crate::cache::rejections::read(rows, query)?),
        AnyQuery::MovedTags(query) => query.answer(read::facts::moved_tags(rows, query)?),
        AnyQuery::StoredTags(query) => query.answer(read::stored_tags::of_repository(rows, query)?),
        AnyQuery::NewestTags(query) => query.answer(read::facts::newest_tags(rows, query.upstream, &query.repository)?),
        AnyQuery::Facts(query) => query.answer(read::facts::search(rows, query, revision)?),
        AnyQuery::FactsCount(query) => query.answer(read::facts::count(rows, query.0)?),
        AnyQuery::InUse(query) => query.answer(read::facts::in_use(rows, query)?),
        AnyQuery::Platforms(query) => query.answer(platforms::read(rows, query)?),
        AnyQuery::Images(query) => query.answer(read::related_manifests::images(rows, query.group, &query.digests)?),
        AnyQuery::Pullers(query) => query.answer(read::pullers::search(rows, query)?),
        AnyQuery::Checks(query) => query.answer(read::checks::of_digests(rows, query)?),
        AnyQuery::CheckList(query) => query.answer(read::checks::list(rows, query)?),
        AnyQuery::CheckQueue(query) => query.answer(read::checks::queue(rows, query)?),
        AnyQuery::IsMigrated(query) => query.answer(read::is_migrated(rows)?),
        AnyQuery::Outboxes(query) => query.answer(outboxes::search(rows, query)?),
        AnyQuery::NewNotices(query) => query.answer(outboxes::new_notices(rows, &query.0)?),
        AnyQuery::Clients(query) => query.answer(read::pullers::clients(rows, query)?),
        AnyQuery::FetchedFrom(query) => query.answer(read::has_repository(rows, query.upstream, &query.repository)?),
        AnyQuery::IsSignedOut(query) => query.answer(sign_outs::contain(rows, &query.owner, query.ends_at)?),
        AnyQuery::Content(query) => query.answer(read::content(rows, query, revision)?),
        AnyQuery::Usage(query) => query.answer(read::usage(rows, &query.0)?),
        AnyQuery::Entries(query) => query.answer(read::entries(rows, query)?),
        AnyQuery::Entry(query) => query.answer(read::entry(rows, &query.0)?),
        AnyQuery::EntryCounts(query) => query.answer(read::entry_counts(rows)?),
        AnyQuery::Allowances(query) => query.answer(read::allowances::of_all_groups(rows)?),
        AnyQuery::Tokens(query) => query.answer(read::tokens(rows, query.0)?),
        AnyQuery::Statistics(query) => query.answer(read::statistics(rows, query)?),
        AnyQuery::Marks(query) => query.answer(crate::records::marks::view(rows)?),
        AnyQuery::Storage(query) => query.answer(read::storage(rows, query)?),
        AnyQuery::Objects(query) => query.answer(read::objects(rows, query)?),
        AnyQuery::UnknownObjects(query) => query.answer(read::unknown_objects(rows, &query.region, &query.objects)?),
        AnyQuery::Stories(query) => query.answer(stories::search(rows, query)?),
    })
}
