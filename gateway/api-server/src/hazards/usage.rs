//! The images that a group has in use, by the same definition that notices and checks use.
//!
//! That definition does not say through which registry an image was pulled. An image therefore counts for each of the
//! group's registries that can serve it.

use std::collections::{BTreeMap, BTreeSet};

use roadstead_api::RecordGap;
use roadstead_api::hazard::Hazard;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStoreExt as _};
use roadstead_proto::records::facts::{IN_USE, ImageInUse, InUseQuery};
use roadstead_proto::records::marks::ONGOING;
use roadstead_proto::records::notices::ClientsQuery;

use crate::adoption::weeks::PulledImage;
use crate::services::CommonServices;

pub(super) struct Usage {
    /// Each tag of the digests in use, and the repository alone for those without a tag.
    pub(super) images: BTreeSet<PulledImage>,
    /// Whether images may be missing, because the metadata could not be read, or a gateway's pulls are not arriving. That
    /// is not an error, because the caller can accept the resulting hazard, and the change may be urgent.
    ///
    /// A gap that has ended does not count, or one crash would make every change hazardous for 90 days.
    pub(super) is_incomplete: bool,
    /// The latest gap in the records of the images in use.
    gap: Option<RecordGap>,
}

impl Usage {
    pub(super) async fn read(common: &CommonServices, group: GroupId) -> Self {
        let now = common.clock.now();
        // This also reports the pulls that this gateway has just served.
        let coverage = common.completeness.of_counts(now.before(IN_USE)..ONGOING).await;
        let gap = coverage.gaps.first();

        let is_incomplete = gap.is_some_and(|gap| gap.to > common.clock.now());
        let mut usage = Self { images: BTreeSet::new(), is_incomplete, gap: gap.map(RecordGap::from) };
        let mut query = InUseQuery { group, name: None, now, with_platforms: true, after: None };
        loop {
            let Ok(page) = common.meta.query(&query, Consistency::Local).await else {
                return Self { is_incomplete: true, ..usage };
            };
            for image in page.images {
                usage.add(group, image);
            }

            query.after = page.next;
            if query.after.is_none() {
                return usage;
            }
        }
    }

    fn add(&mut self, group: GroupId, ImageInUse { upstream, repository, facts, .. }: ImageInUse) {
        // A platform is represented by its index, unless a tag points to it.
        let by_digest = (facts.tags.is_empty() && facts.indexes.is_empty()).then_some(None);
        for tag in facts.tags.into_iter().map(Some).chain(by_digest) {
            self.images.insert(PulledImage { group, upstream, repository: repository.clone(), tag });
        }
    }

    /// Adds what the records lack to hazards that were found from them.
    pub(super) fn name_gap(&self, hazards: &mut [Hazard]) {
        let Some(gap) = &self.gap else { return };
        for hazard in hazards {
            hazard.message = format!("{} {}", hazard.message, gap.sentence());
        }
    }

    /// The images in use that come from the upstreams that `is_selected` accepts.
    pub(super) fn of_upstreams(&self, is_selected: impl Fn(UpstreamId) -> bool) -> Vec<&PulledImage> {
        self.images.iter().filter(|image| is_selected(image.upstream)).collect()
    }
}

/// The accounts that have pulled from one repository. They matter only to rules that name teams.
#[derive(Default)]
pub(super) struct Clients {
    pub(super) accounts: BTreeMap<Option<Tag>, BTreeSet<String>>,
    /// Whether accounts may be missing, because the records of who pulled have been full.
    pub(super) is_incomplete: bool,
}

impl Clients {
    pub(super) async fn read(
        common: &CommonServices,
        group: GroupId,
        repository: &RepositoryName,
    ) -> Result<Self, MetaError> {
        let from = common.clock.now().before(IN_USE);
        let mut query = ClientsQuery { group, repository: repository.clone(), from, after: None };

        let mut clients = Self::default();
        loop {
            let page = common.meta.query(&query, Consistency::Local).await?;
            clients.is_incomplete = page.dropped_at.is_some_and(|at| at > from);
            for client in page.clients {
                clients.accounts.entry(client.tag).or_default().insert(client.account);
            }

            query.after = page.next;
            if query.after.is_none() {
                return Ok(clients);
            }
        }
    }
}
