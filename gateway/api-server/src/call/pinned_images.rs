//! Keeps a purge or a change of the configuration from breaking a pin unasked. The publisher may have withdrawn the
//! image, so that the cache has the only copy.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap};

use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_api::spec::WHOLE_OBJECT;
use roadstead_proto::cache::entry::{CachedEntry, ContentKind, EntryRef};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{CachedEntryQuery, ImagesQuery};
use roadstead_proto::policy::GroupPolicy;
use roadstead_proto::text::short_id;

use super::{Call, Purged};
use crate::error::ApiError;
use crate::hazards::pins::{self, StrandedPin};

/// The most pinned images that a question names.
const NAMED_MAX: usize = 5;

/// A pin, and the cache entry that its digest would have at one upstream.
struct PinnedImage {
    /// The group in which the pin applies.
    group: GroupId,
    /// The full name with the tag.
    name: String,
    is_inherited: bool,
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

/// The repository at `host` that the company's rules know as `name`.
fn repository_known_as(name: &str, host: &str, policy: &GroupPolicy) -> Option<RepositoryName> {
    let mut ends = name.match_indices('/').filter_map(|(slash, _)| name[slash + 1..].parse().ok());
    ends.find(|end| policy.names_of(&FullName::new(host, end)).iter().any(|known| known.as_str() == name))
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
        // A pin that the same change removes cannot break.
        let mut with_pins = after.groups.clone();
        with_pins.retain(|group| group.rules.to_vec().iter().any(|rule| rule.digest.is_some()));
        if with_pins.is_empty() {
            return Ok(Vec::new());
        }

        let mut hazards = Vec::new();
        for upstream in before.upstreams.iter().filter(|upstream| epochs.get(&upstream.id) != Some(&upstream.epoch)) {
            hazards.extend(self.lost_pins(before, &with_pins, Purged::Upstream(upstream.id)).await?);
        }

        // A deleted image cannot be pulled either, which needs no second sentence.
        if hazards.is_empty() {
            let stranded = pins::stranded(before, after, &self.common.keyring, self.now());
            hazards.extend(stranded.iter().take(NAMED_MAX).map(|pin| self.describe_stranding(pin)));
            hazards.dedup();
        }
        Ok(hazards)
    }

    fn describe_stranding(&self, StrandedPin { registry, owner, name, digest }: &StrandedPin<'_>) -> Hazard {
        let message = if self.caller.can_see(registry.group) && self.caller.can_see(*owner) {
            format!(
                "{name} is pinned to {}, and no upstream of the registry `{}` would serve it any more.",
                short_id(&digest.to_string()),
                registry.name
            )
        } else if self.caller.can_see(registry.group) {
            format!(
                "The group `default` has pinned an image, and no upstream of the registry `{}` would serve it any more.",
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
        groups: &[Group],
        purged: Purged<'_>,
    ) -> Result<Vec<Hazard>, ApiError> {
        let mut messages = Vec::new();
        for pinned in self.pins_within(configuration, groups, purged) {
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

    /// The own and inherited pins of the purged repositories, in each group that owns or uses their upstream. Only the
    /// pins of `groups` count.
    fn pins_within(&self, configuration: &Configuration, groups: &[Group], purged: Purged<'_>) -> Vec<PinnedImage> {
        let links = configuration.links.iter().filter(|link| purged.covers_upstream(configuration, link.upstream));
        let mut users: BTreeSet<(UpstreamId, GroupId)> =
            links.filter_map(|link| Some((link.upstream, configuration.registry(link.registry)?.group))).collect();
        let owned =
            configuration.upstreams.iter().filter(|upstream| purged.covers_upstream(configuration, upstream.id));
        users.extend(owned.map(|upstream| (upstream.id, upstream.group)));

        let policies = LazyCell::new(|| configuration.policies());
        let pins_of = |id| groups.iter().filter(move |group| group.id == id).flat_map(|group| group.rules.pins());

        let mut found = Vec::new();
        for &(id, user) in &users {
            let Some(upstream) = configuration.upstream(id) else { continue };
            let host = upstream.host_for(user);

            let own = pins_of(user).filter_map(|pin| {
                let path = pin.rule.image.as_str().strip_prefix(&host)?.strip_prefix('/')?;
                Some((&pin.rule, path.parse().ok()?, false))
            });
            // At an upstream that the company uses too, its pins are found as its own.
            let inherited = pins_of(GroupId::COMPANY).filter(|_| !users.contains(&(id, GroupId::COMPANY)));
            let inherited = inherited.filter(|pin| pin.rule.is_inheritable()).filter_map(|pin| {
                Some((&pin.rule, repository_known_as(pin.rule.image.as_str(), &host, &policies.of(user))?, true))
            });

            for (rule, repository, is_inherited) in own.chain(inherited) {
                let (Some(digest), Some(tag)) = (rule.digest, &rule.tag) else { continue };
                if rule.has_ended(self.now()) || !purged.covers_repository(&repository) {
                    continue;
                }

                let name = format!("{host}/{repository}:{}", tag.as_str());
                let entry = EntryRef { upstream: id, repository, reference: Reference::Digest(digest) };
                found.push(PinnedImage { group: user, name, is_inherited, digest, entry });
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

    fn describe_loss(&self, PinnedImage { group, name, is_inherited, digest, .. }: &PinnedImage) -> String {
        let image = if self.caller.can_see(*group) {
            let by = if *is_inherited { " by the group `default`" } else { "" };
            format!("{name} is pinned to {}{by}", short_id(&digest.to_string()))
        } else {
            "Another group has pinned an image".to_owned()
        };
        format!("{image}, and this may delete its only copy. If no upstream still has it, its pulls will fail.")
    }
}
