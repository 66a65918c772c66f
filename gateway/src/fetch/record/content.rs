//! Content that was fetched, as it is recorded.

use roadstead_proto::domain::entry::{ContentAccess, ContentKind, Descriptor, EntryRef, ObjectKey};
use roadstead_proto::domain::epoch::{Epoch, FencingToken, Revision};
use roadstead_proto::domain::lease::Delivered;
use roadstead_proto::domain::media::MediaType;
use roadstead_proto::domain::registry::{GroupId, RegionId};
use roadstead_proto::domain::time::Timestamp;

/// Content that was received whole and matches its digest.
#[derive(Debug, Clone)]
pub(in crate::fetch) struct DeliveredContent {
    pub(in crate::fetch) entry: EntryRef,
    pub(in crate::fetch) upstream_epoch: Epoch,
    pub(in crate::fetch) object: ObjectKey,
    pub(in crate::fetch) size: u64,
    pub(in crate::fetch) media_type: MediaType,
    pub(in crate::fetch) kind: ContentKind,
    pub(in crate::fetch) sha1: Option<[u8; 20]>,
    pub(in crate::fetch) children: Vec<Descriptor>,
    pub(in crate::fetch) unreadable: Option<FencingToken>,
    /// Copied from another region, not delivered by an upstream.
    pub(in crate::fetch) copied: bool,
    /// The group that pulled it.
    pub(in crate::fetch) group: GroupId,
    /// Whether no client has requested it yet.
    pub(in crate::fetch) is_prefetched: bool,
    /// The earliest revision at which a gateway began to fetch it.
    pub(in crate::fetch) began: Revision,
}

impl DeliveredContent {
    pub(in crate::fetch) fn access(&self, now: Timestamp) -> ContentAccess {
        ContentAccess {
            size: self.size,
            media_type: self.media_type.clone(),
            kind: self.kind,
            sha1: self.sha1,
            created_at: now,
            upstream_epoch: self.upstream_epoch,
        }
    }

    pub(in crate::fetch) fn delivered(&self, region: RegionId) -> Delivered {
        Delivered {
            object: self.object,
            region,
            size: self.size,
            media_type: self.media_type.clone(),
            kind: self.kind,
            sha1: self.sha1,
            children: self.children.clone(),
            unreadable: self.unreadable,
            copied: self.copied,
            lists_children: true,
            group: Some(self.group),
            is_prefetched: self.is_prefetched,
            counts_children: true,
            counts_entry: true,
        }
    }
}
