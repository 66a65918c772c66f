//! Leaves the tags that rules would refuse out of a tag list. Helm and Flux take the highest listed version of a range,
//! and would fail although an older version is allowed.

use std::collections::HashSet;
use std::sync::Arc;

use roadstead_access::authorization::Candidate;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::image::tag_history::DigestTags;
use roadstead_proto::limits;
use roadstead_proto::metadata::query::{Consistency, DigestTagsQuery};

use super::Lister;
use super::tags::TagsList;
use crate::resolve::ServeError;

/// The most comparisons of a tag with a rule for one list. Tags beyond that are listed, and refused when pulled.
const COMPARISONS_MAX: usize = 20_000;

impl Lister {
    /// The tags of a candidate, without denied tags, and without those that a strict cooldown or a recall is known to refuse.
    pub async fn tags(&self, candidate: &Candidate) -> Result<TagsList, ServeError> {
        let list = self.all_tags(&candidate.permit).await?;
        if let Some(denial) = candidate.denial_at(list.upstream) {
            return Err(denial.into());
        }
        let Some(rules) = candidate.rules_at(list.upstream) else { return Ok(list) };

        let checked = COMPARISONS_MAX.checked_div(rules.tag_filters()).unwrap_or(0);
        let mut refused: HashSet<_> =
            list.tags.iter().take(checked).filter(|tag| rules.denial(Some(tag)).is_some()).collect();

        let newest = if rules.is_strict() || rules.has_verdicts() {
            self.newest_tag_histories(list.upstream, candidate.permit.repository()).await
        } else {
            None
        };
        if let Some(newest) = &newest {
            for records in newest.tags.chunk_by(|left, right| left.tag == right.tag) {
                let history: Vec<_> = records.iter().map(|record| record.seen).collect();
                if let Some(tag) = &records[0].tag
                    && rules.choose(tag, &history, &[]).is_err()
                {
                    refused.insert(tag);
                }
            }
        }

        let tags = list.tags.iter().filter(|tag| !refused.contains(tag)).cloned().collect();
        Ok(TagsList { tags, upstream: list.upstream, status: list.status })
    }

    /// The histories of the newest tags of a repository. `None` if the metadata is unavailable.
    async fn newest_tag_histories(&self, upstream: UpstreamId, repository: &RepositoryName) -> Option<Arc<DigestTags>> {
        let key = (upstream, repository.clone());
        if self.newest.get(&key).is_none() {
            let query = DigestTagsQuery { upstreams: vec![upstream], repository: repository.clone(), digest: None };
            let tags = self.meta.digest_tags(&query, Consistency::Local).await.ok()?;
            self.newest.insert(key.clone(), Arc::new(tags), limits::LIST_VALIDITY);
        }
        self.newest.get(&key)
    }
}
