//! Finds the recalls of images that clients have pulled directly. Roadstead has never served those to them, so they need
//! not be among the images in use.

use std::collections::{BTreeMap, HashMap};

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::team::ANONYMOUS;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::limits;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::policy::GroupPolicy;
use roadstead_proto::records::facts::IN_USE;
use roadstead_proto::records::marks::ONGOING;
use roadstead_proto::records::statistics::{PullerKey, PullersQuery};
use roadstead_proto::time::Timestamp;

use super::events::Event;

/// The most digests in one query.
const BATCH: usize = 200;

/// The events of the group's recent recalls, by their identity, each with the accounts that have pulled its digest directly.
pub(super) async fn recall_events(
    meta: &dyn MetaStore,
    group: GroupId,
    policy: &GroupPolicy,
    now: Timestamp,
) -> Result<BTreeMap<String, Event>, MetaError> {
    let from = now.before(IN_USE);
    let recent = policy.decisions().recalled_digests().filter(|recall| recall.at >= from);
    let recalls: HashMap<_, _> = recent.map(|recall| (recall.digest, recall)).collect();
    let digests = Vec::from_iter(recalls.keys().copied());

    let mut events = BTreeMap::new();
    for batch in digests.chunks(BATCH) {
        let query = PullersQuery {
            group: Some(group),
            digests: batch.to_vec(),
            from,
            to: ONGOING,
            now,
            limit: Some(limits::PULLERS_PER_PAGE_MAX),
            ..PullersQuery::default()
        };

        for PullerKey { repository, digest, host, account, .. } in direct_pulls(meta, query).await? {
            let (Some(recall), Some(host)) = (recalls.get(&digest), host) else { continue };
            let name = FullName::new(&host, &repository);
            let rules = policy.for_all_clients(now).of_image(&name);

            let event = Event::of_recall(&name, digest, rules.recall(digest).unwrap_or(recall), &rules);
            let account = if account.starts_with(ANONYMOUS) { ANONYMOUS.to_owned() } else { account };
            events.entry(event.identity()).or_insert(event).accounts.insert(account);
        }
    }
    Ok(events)
}

/// Reads all pages of a query.
async fn direct_pulls(meta: &dyn MetaStore, mut query: PullersQuery) -> Result<Vec<PullerKey>, MetaError> {
    let mut pulls = Vec::new();
    loop {
        let page = meta.query(&query, Consistency::Local).await?;
        pulls.extend(page.refusals.into_iter().map(|row| row.key).filter(PullerKey::is_direct));

        query.after = page.next;
        if query.after.is_none() {
            return Ok(pulls);
        }
    }
}
