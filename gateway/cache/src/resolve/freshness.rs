//! Classifies what is stored of a tag at one upstream: whether it is fresh, can be served in an outage, or neither.

use std::time::Duration;

use roadstead_access::authorization::Permit;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{Freshness, TagAnswer, TagEntry};
use roadstead_proto::configuration::upstream::{OnNotFound, UpstreamSettings};
use roadstead_proto::image::name::Tag;
use roadstead_proto::time::Timestamp;

use crate::fetch::manifests::Manifests;

/// An answer that has not changed is written to the metadata at most this often.
const UNCHANGED_RECORDED_EVERY: Duration = Duration::from_mins(5);
/// If the upstream has deleted images of a repository, the repository's tags are checked this often, even while they
/// are fresh.
const DELETED_IMAGE_CHECK_EVERY: Duration = Duration::from_mins(1);

/// What is stored of a tag at one upstream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stored {
    /// The metadata has not said whether the upstream has ever served the tag.
    Unread,
    /// The upstream has never served the tag.
    Nothing,
    /// The upstream last said that it lacks this signature.
    Missing,
    /// A rule pins the tag, so the upstream is not asked for it.
    Pinned,
    /// The image is served without a request.
    Fresh,
    /// The image is served once the upstream has confirmed it, or if the upstream fails.
    Image {
        /// See [`TagEntry::is_recent`].
        is_recent: bool,
    },
    /// The upstream no longer has the tag. The image is served if the upstream fails.
    Gone {
        is_recent: bool,
        /// Whether it is also served while the upstream repeats its answer (`on_not_found = "stale"`).
        is_served: bool,
    },
    /// The image is too old for the upstream's `stale_if_error`.
    Expired,
    /// The upstream has served the tag, but the image has been withdrawn, purged or evicted.
    Lost,
}

impl Stored {
    /// Classifies an entry whose manifest is stored.
    pub(super) fn of(view: &UpstreamView, tag: &Tag, entry: &TagEntry, now: Timestamp) -> Self {
        let settings = &view.upstream.settings;
        let (ttl, stale_if_error) = settings.lifetime(tag);
        let is_recent = entry.is_recent(now, settings.ttl);
        if entry.upstream_epoch != view.upstream.epoch {
            return Self::Lost;
        }

        match (entry.answer, entry.freshness(now, ttl, stale_if_error)) {
            (TagAnswer::Image, Freshness::Fresh) => Self::Fresh,
            (TagAnswer::Image, Freshness::Stale) => Self::Image { is_recent },
            (TagAnswer::Image, Freshness::Expired) => Self::Expired,
            _ if tag.subject().is_some() => Self::Missing,
            (TagAnswer::Gone { .. }, Freshness::Fresh | Freshness::Stale) => match settings.on_not_found {
                OnNotFound::Gone => Self::Gone { is_recent, is_served: false },
                OnNotFound::Stale if entry.is_in_grace(now) => Self::Gone { is_recent, is_served: true },
                OnNotFound::Stale => Self::Lost,
            },
            _ => Self::Lost,
        }
    }

    /// Whether a pull can get this while the upstream fails.
    pub(super) fn is_usable(self) -> bool {
        matches!(self, Self::Pinned | Self::Fresh | Self::Image { .. } | Self::Gone { .. })
    }

    pub(super) fn is_nothing(self) -> bool {
        matches!(self, Self::Unread | Self::Nothing)
    }
}

/// Whether the cached entry of a tag may be served at all: as fresh, or while its upstream fails.
pub(crate) fn is_usable(view: &UpstreamView, tag: &Tag, entry: &TagEntry, now: Timestamp) -> bool {
    Stored::of(view, tag, entry, now).is_usable()
}

/// Whether something has happened since the upstream confirmed `entry` that ends its TTL early.
pub(super) fn is_in_doubt(
    manifests: &Manifests,
    permit: &Permit,
    view: &UpstreamView,
    entry: &TagEntry,
    now: Timestamp,
) -> bool {
    let has_new_password = view.upstream.settings.rotation().is_some_and(|rotation| rotation.at > entry.checked_at);

    // If the upstream has deleted an image of this repository, the tag may have moved.
    let deleted_at = manifests.metadata.failures.image_deleted_at(view, permit.repository());
    let may_have_moved = deleted_at.is_some_and(|at| at >= entry.checked_at)
        && now.since(entry.checked_at) >= DELETED_IMAGE_CHECK_EVERY
        && !manifests.client.is_rate_budget_used_up(view);

    has_new_password || may_have_moved || predates_end_of_hold(permit, view, entry.checked_at)
}

/// Whether a hold of the repository has ended since the upstream answered for a tag at `checked_at`. The upstream must then
/// be asked again, because an image that has waited is served only once it is confirmed.
pub(super) fn predates_end_of_hold(permit: &Permit, view: &UpstreamView, checked_at: Timestamp) -> bool {
    permit.registry().policy.decisions().has_hold_ended_after(checked_at, || view.full_name(permit.repository()))
}

/// How often an unchanged answer of this upstream is written to the metadata. Other gateways count `stale_if_error` from
/// the recorded time, so the interval takes at most a tenth of that.
pub(super) fn recording_interval(settings: &UpstreamSettings) -> Duration {
    if settings.stale_if_error.is_zero() {
        return UNCHANGED_RECORDED_EVERY;
    }
    UNCHANGED_RECORDED_EVERY.min(settings.stale_if_error / 10)
}

/// Whether a tag stays fresh for so long that every confirmation is recorded. Other gateways can then use it instead of
/// asking the upstream. Otherwise each gateway revalidates on its own.
pub(super) fn shares_confirmations(view: &UpstreamView, tag: &Tag) -> bool {
    let (ttl, _) = view.upstream.settings.lifetime(tag);
    ttl.is_zero() || ttl >= recording_interval(&view.upstream.settings)
}
