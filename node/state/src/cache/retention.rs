//! Finds the digests that eviction, purges and the trimming of histories must spare, because rules serve them in place
//! of a tag's current digest.

use std::sync::Arc;

use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::image::tag_history::SeenDigest;
use roadstead_proto::policy::ImageRules;
use roadstead_proto::records::facts::IN_USE;
use roadstead_proto::time::Timestamp;

use crate::policy::StoredPolicies;
use crate::read::facts::NamedRepository;
use crate::rows::{Rows, RowsError};
use crate::{Context, read};

/// The rules of all groups, as one raft command sees them.
pub(crate) struct KeepingRules {
    policies: Arc<StoredPolicies>,
    now: Timestamp,
}

/// The rules of one group for one repository.
pub(crate) struct RepositoryRules {
    group: GroupId,
    name: FullName,
    upstream: UpstreamId,
    repository: RepositoryName,
    rules: ImageRules,
}

impl KeepingRules {
    pub(crate) fn load(context: &Context<'_>) -> Result<Self, RowsError> {
        Ok(Self { policies: StoredPolicies::load(context.rows)?, now: context.counters.now })
    }

    /// The rules of each group that may serve older digests of a repository.
    pub(crate) fn of(&self, upstream: UpstreamId, repository: &RepositoryName) -> Vec<RepositoryRules> {
        let mut found = Vec::new();
        for (group, host) in self.policies.users(upstream) {
            let name = FullName::new(host, repository);
            let rules = self.policies.of(group).for_all_clients(self.now).of_image(&name);
            if rules.may_select_older() {
                found.push(RepositoryRules { group, name, upstream, repository: repository.clone(), rules });
            }
        }
        found
    }
}

impl RepositoryRules {
    /// The digests of a history that some client of the group gets for the tag, now or under a scheduled rule.
    pub(crate) fn selectable(
        &self,
        rows: &dyn Rows,
        tag: &Tag,
        history: &[SeenDigest],
    ) -> Result<Vec<Digest>, RowsError> {
        let Self { group, name, upstream, repository, rules } = self;
        let place = NamedRepository { group: *group, name, repository };
        rules.selectable(tag, history, |digest| read::facts::stored_digest(rows, &place, *upstream, digest))
    }

    pub(crate) fn delays(&self, tag: &Tag) -> bool {
        self.rules.delays(tag)
    }

    pub(crate) fn pinned_digests(&self) -> impl Iterator<Item = Digest> {
        self.rules.pinned_digests()
    }

    /// The digests that must stay in the cache because a tag falls back: those that it may get, those that a cooldown
    /// holds, and its current one, which every pull looks at.
    ///
    /// A tag that gets its current digest needs no protection, because a pull can fetch that digest again. Neither does
    /// a tag that has not been requested for as long as images count as in use.
    pub(crate) fn kept_digests(
        &self,
        rows: &dyn Rows,
        tag: &Tag,
        history: &[SeenDigest],
    ) -> Result<Vec<Digest>, RowsError> {
        let [current, _, ..] = history else { return Ok(Vec::new()) };
        if self.rules.now().since(current.last_seen_at) > IN_USE {
            return Ok(Vec::new());
        }

        let mut kept = self.selectable(rows, tag, history)?;
        if kept.iter().all(|digest| *digest == current.digest) {
            return Ok(Vec::new());
        }

        kept.push(current.digest);
        kept.extend(self.rules.held_digests(tag, history));
        Ok(kept)
    }
}
