//! Leaves the tags that rules would refuse out of a tag list. Helm and Flux take the highest listed version of a range,
//! and would fail although an older version is allowed.

use std::collections::HashSet;
use std::sync::Arc;

use roadstead_access::authorization::{Candidate, Permit};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{Consistency, NewestTagsQuery, TagView};
use roadstead_proto::policy::{Decision, StoredEvidence};

use super::Lister;
use super::tags::{ListPart, TagsList};
use crate::admission::facts;
use crate::resolve::ServeError;

/// The most comparisons of a tag with a rule for one list. Tags beyond that are listed, and refused when pulled.
const COMPARISONS_MAX: usize = 20_000;

/// The tags of a repository that were first seen most recently, with the facts about their digests.
pub(super) struct NewestTags {
    tags: Vec<TagView>,
    evidence: StoredEvidence,
}

impl Lister {
    /// The tags of a candidate, without denied tags, and without those that a cooldown, a check or a recall is known to refuse.
    pub async fn tags(&self, candidate: &Candidate, part: ListPart) -> Result<TagsList, ServeError> {
        let list = self.all_tags(&candidate.permit, part).await?;
        if let Some(denial) = candidate.denial_at(list.upstream) {
            return Err(denial.into());
        }
        let Some(rules) = candidate.rules_at(list.upstream) else { return Ok(list) };

        let checked = COMPARISONS_MAX.checked_div(rules.tag_filters()).unwrap_or(0);
        let mut refused: HashSet<_> =
            list.tags.iter().take(checked).filter(|tag| rules.denial(Some(tag)).is_some()).collect();

        let newest =
            if rules.may_refuse_tags() { self.newest_tags(&candidate.permit, list.upstream).await } else { None };
        if let Some(newest) = &newest {
            for TagView { entry, history } in &newest.tags {
                if let Decision::Refuse(_) =
                    rules.decide(&entry.reference, &newest.evidence.with_history(history.clone()))
                {
                    refused.extend(entry.reference.tag());
                }
            }
        }

        let tags = list.tags.iter().filter(|tag| !refused.contains(tag)).cloned().collect();
        Ok(TagsList { tags, upstream: list.upstream, status: list.status })
    }

    /// `None` if the metadata is unavailable.
    async fn newest_tags(&self, permit: &Permit, upstream: UpstreamId) -> Option<Arc<NewestTags>> {
        let key = (permit.group(), upstream, permit.repository().clone());
        if let Some(newest) = self.newest.get(&key) {
            return Some(newest);
        }

        let query = NewestTagsQuery { upstream, repository: permit.repository().clone() };
        let tags = self.meta.query(&query, Consistency::Local).await.ok()?;
        let digests = tags.iter().flat_map(|tag| tag.history.iter()).map(|seen| seen.digest).collect();
        let query =
            facts::query(permit.registry(), permit.registry().upstream(upstream)?, permit.repository(), digests);
        let evidence = facts::stored_evidence(&*self.meta, query).await.ok()?;

        let newest = Arc::new(NewestTags { tags, evidence });
        self.newest.insert(key, Arc::clone(&newest), limits::LIST_TTL);
        Some(newest)
    }
}
