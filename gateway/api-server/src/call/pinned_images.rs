//! Keeps a purge or a change of the configuration from breaking a pin unasked. The publisher may have withdrawn the
//! image, so that the cache has the only copy.

use std::collections::{BTreeSet, HashMap};

use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_api::spec::WHOLE_OBJECT;
use roadstead_proto::cache::entry::{CachedEntry, ContentKind, EntryRef};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{CachedEntryQuery, ImagesQuery};
use roadstead_proto::text::short_id;

use super::{Call, Purged};
use crate::error::ApiError;
use crate::hazards::pins::{self, StrandedPin};

/// The most pinned images that a question names.
const NAMED_MAX: usize = 5;

/// A pin, and the cache entry that its digest would have at one upstream.
struct PinnedImage {
    group: GroupId,
    /// The full name with the tag.
    name: String,
    digest: Digest,
    entry: EntryRef,
}

impl Purged<'_> {
    fn covers_upstream(self, configuration: &Configuration, id: UpstreamId) -> bool {
        match self {
            Self::Registry(registry) => {
                let owner = configuration.upstream(id).map(|upstream| upstream.group);
                let users = configuration.links.iter().filter(|link| link.upstream == id).map(|link| link.registry);
                configuration.registry(registry).map(|registry| registry.group) == owner && users.eq([registry])
            }
            Self::Upstream(upstream) | Self::Repository(upstream, _) => upstream == id,
            Self::Entry(entry) => entry.upstream == id,
        }
    }

    fn covers_repository(self, name: &RepositoryName) -> bool {
        match self {
            Self::Registry(_) | Self::Upstream(_) => true,
            Self::Repository(_, repository) => repository == name,
            Self::Entry(entry) => entry.repository == *name,
        }
    }
}

pub(super) fn refuse_losses(hazards: &[Hazard]) -> Result<(), ApiError> {
    let Some(Hazard { message, .. }) = hazards.first() else { return Ok(()) };
    let advice = "Remove the pin first, or confirm with the headers `X-Error-Codes: true` and `X-Accept-Hazards: all`";
    Err(ApiError::field(WHOLE_OBJECT, format_args!("{message} {advice}")))
}

impl Call {
    /// Refuses a change that would break a pin, for a call that cannot confirm that.
    pub(super) async fn protect_pins_from(&self, command: &Command) -> Result<(), ApiError> {
        let before = self.configuration().await?;
        let after = self.configuration_after(command).await?;
        refuse_losses(&self.pins_lost_between(&before, &after).await?)
    }

    /// The hazards of the pinned images whose upstream a change deletes or unlinks, or whose cache it empties.
    pub(super) async fn pins_lost_between(
        &self,
        before: &Configuration,
        after: &Configuration,
    ) -> Result<Vec<Hazard>, ApiError> {
        let epochs: HashMap<_, _> = after.upstreams.iter().map(|upstream| (upstream.id, upstream.epoch)).collect();
        let mut hazards = Vec::new();
        for upstream in before.upstreams.iter().filter(|upstream| epochs.get(&upstream.id) != Some(&upstream.epoch)) {
            hazards.extend(self.lost_pins(before, Purged::Upstream(upstream.id)).await?);
        }

        // A deleted image cannot be pulled either, which needs no second sentence.
        if hazards.is_empty() {
            let stranded = pins::stranded(before, after, &self.common.keyring, self.now());
            hazards.extend(stranded.iter().take(NAMED_MAX).map(|pin| self.describe_stranding(pin)));
            hazards.dedup();
        }
        Ok(hazards)
    }

    fn describe_stranding(&self, StrandedPin { registry, name, digest }: &StrandedPin<'_>) -> Hazard {
        let message = if self.caller.can_see(registry.group) {
            format!(
                "{name} is pinned to {}, and no upstream of the registry `{}` would serve it any more.",
                short_id(&digest.to_string()),
                registry.name
            )
        } else {
            "Another group has pinned an image, and no upstream of its registry would serve it any more.".to_owned()
        };
        Hazard { kind: HazardKind::PinnedImageLost, message }
    }

    pub(super) async fn lost_pins(
        &self,
        configuration: &Configuration,
        purged: Purged<'_>,
    ) -> Result<Vec<Hazard>, ApiError> {
        let mut messages = Vec::new();
        for pinned in self.pins_within(configuration, purged) {
            if !self.is_lost(&pinned, purged).await? {
                continue;
            }
            if messages.len() == NAMED_MAX {
                messages.push("More pinned images would be deleted too.".to_owned());
                break;
            }

            let message = self.describe_loss(&pinned);
            if !messages.contains(&message) {
                messages.push(message);
            }
        }
        Ok(messages.into_iter().map(|message| Hazard { kind: HazardKind::PinnedImageLost, message }).collect())
    }

    /// The pins of the purged repositories, in every group that owns or uses their upstream.
    fn pins_within(&self, configuration: &Configuration, purged: Purged<'_>) -> Vec<PinnedImage> {
        let users: BTreeSet<(UpstreamId, GroupId)> = configuration
            .links
            .iter()
            .filter_map(|link| Some((link.upstream, configuration.registry(link.registry)?.group)))
            .chain(configuration.upstreams.iter().map(|upstream| (upstream.id, upstream.group)))
            .collect();

        let mut found = Vec::new();
        for (id, user) in users.into_iter().filter(|(id, _)| purged.covers_upstream(configuration, *id)) {
            let group = configuration.groups.iter().find(|group| group.id == user);
            let (Some(upstream), Some(group)) = (configuration.upstream(id), group) else { continue };
            let host = format!("{}/", upstream.host_for(user));

            for rule in group.rules.to_vec().into_iter().filter(|rule| !rule.has_ended(self.now())) {
                let (Some(digest), Some(tag)) = (rule.digest, &rule.tag) else { continue };
                let path = rule.image.as_str().strip_prefix(&host).and_then(|path| path.parse().ok());
                let Some(repository) = path.filter(|path| purged.covers_repository(path)) else { continue };

                let entry = EntryRef { upstream: id, repository, reference: Reference::Digest(digest) };
                let name = format!("{}:{}", rule.image.as_str(), tag.as_str());
                found.push(PinnedImage { group: user, name, digest, entry });
            }
        }
        found
    }

    /// Whether the pinned image is cached, and the purge may delete a part of it.
    async fn is_lost(&self, pinned: &PinnedImage, purged: Purged<'_>) -> Result<bool, ApiError> {
        if self.cached(&pinned.entry).await?.is_none() {
            return Ok(false);
        }
        let Purged::Entry(entry) = purged else { return Ok(true) };
        let Some(deleted) = self.cached(entry).await? else { return Ok(false) };

        // No query says which images a layer belongs to.
        if deleted.digest == pinned.digest || deleted.kind == ContentKind::Blob {
            return Ok(true);
        }

        let query = ImagesQuery { group: None, digests: vec![pinned.digest] };
        let related = self.common.newest_available(&query).await?;
        Ok(related.indexes.contains(&deleted.digest) || related.platforms.contains(&deleted.digest))
    }

    async fn cached(&self, entry: &EntryRef) -> Result<Option<CachedEntry>, ApiError> {
        let cached = self.common.newest_available(&CachedEntryQuery(entry.clone())).await?;
        Ok(cached.map(|cached| CachedEntry::clone(&cached)))
    }

    fn describe_loss(&self, PinnedImage { group, name, digest, .. }: &PinnedImage) -> String {
        let image = if self.caller.can_see(*group) {
            format!("{name} is pinned to {}", short_id(&digest.to_string()))
        } else {
            "Another group has pinned an image".to_owned()
        };
        format!("{image}, and this may delete its only copy. If no upstream still has it, its pulls will fail.")
    }
}
