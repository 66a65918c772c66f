//! Objects in the object store of a region: how much space they take, and which of them may be deleted.
//!
//! An object is *live* while a location record in the metadata refers to it, and *retired* once that record is removed.
//! The bytes of a retired object are deleted when no gateway of the region reads them any longer.

use std::fmt;
use std::str::FromStr;

use super::entry::{ContentKind, ObjectKey};
use crate::configuration::registry::{Group, GroupError, GroupId, GroupRef, RegionId, UpstreamId};
use crate::configuration::rule::{ImagePattern, TagPattern};
use crate::configuration::upstream::Upstream;
use crate::epoch::Revision;
use crate::image::digest::Digest;
use crate::image::name::{RepositoryName, Tag};
use crate::image::pattern::PatternError;
pub use crate::pb::meta::v1::{Evicted, GroupUsage};
use crate::time::Timestamp;

/// The space that the objects of one region take.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StoreUsage {
    pub live_objects: u64,
    pub live_bytes: u64,
    /// The number of objects that await deletion.
    pub retired_objects: u64,
    pub retired_bytes: u64,
    /// The latest last-use time among all evicted objects. So no object that was used after this time has been evicted.
    /// `None` before the first eviction.
    pub evicted_until: Option<Timestamp>,
}

impl StoreUsage {
    /// All bytes in the store, including those that are to be deleted.
    pub fn bytes(&self) -> u64 {
        self.live_bytes.saturating_add(self.retired_bytes)
    }
}

/// A row of `table::OBJECTS`: a stored blob or manifest that is not marked for deletion, and its position in the
/// eviction order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredObject {
    /// The size of the object in bytes.
    pub size: u64,
    pub kind: ContentKind,
    /// When the object was last used in its region. If it was never used, when it was stored.
    pub last_used: Timestamp,
    /// Set if an eviction skipped the object because it belongs to a protected image. This position puts it behind all
    /// unprotected objects in the eviction order.
    pub protected_position: Option<EvictionPosition>,
    /// The group (tenant) that is charged for the object's space in the store. It is the first group to have pulled the
    /// object.
    pub group: GroupId,
    /// Whether the object was downloaded ahead of a pull, and no client has read it since. For a manifest, this is set
    /// only once its tag has left it.
    pub is_unread: bool,
}

impl StoredObject {
    pub fn position(&self) -> EvictionPosition {
        self.protected_position.unwrap_or(EvictionPosition::used_at(self.last_used))
    }
}

/// The place of an object in the eviction order. Objects are ordered by their last use, and those of protected images
/// come after all others. The number is part of database keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EvictionPosition(pub u64);

impl EvictionPosition {
    /// The lowest position of a protected object. All unprotected objects have lower positions.
    pub const FIRST_PROTECTED: Self = Self(1 << 63);

    pub fn used_at(last_used: Timestamp) -> Self {
        Self(last_used.0)
    }

    pub fn protected(last_used: Timestamp) -> Self {
        Self(Self::FIRST_PROTECTED.0 | last_used.0)
    }

    pub fn is_protected(self) -> bool {
        self >= Self::FIRST_PROTECTED
    }

    /// The time of last use that this position encodes. `None` if the object is protected from eviction.
    pub fn last_used(self) -> Option<Timestamp> {
        (!self.is_protected()).then_some(Timestamp(self.0))
    }
}

/// A row of `table::RETIRED_OBJECTS`: a stored object that awaits deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetiredObject {
    /// The size of the object in bytes.
    pub size: u64,
    pub retired_at: Timestamp,
}

/// A stored object that awaits deletion, as a storage query returns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retired {
    /// The revision (raft log index) at which the object was marked for deletion.
    pub revision: Revision,
    pub object: ObjectKey,
    /// The size of the object in bytes.
    pub size: u64,
    pub retired_at: Timestamp,
    /// Whether the object came back into use after it was marked for deletion. Its bytes must then not be deleted.
    pub is_live: bool,
}

/// A query for the space used in a region's object store, and for the objects there that await deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageQuery {
    pub region: RegionId,
    /// Lists only objects that were marked for deletion after this revision (raft log index).
    pub after: Revision,
}

/// The space used in a region's object store, and the objects there that await deletion.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StorageView {
    pub usage: StoreUsage,
    /// The objects that await deletion, in the order in which they were marked for it. A long list is truncated.
    pub retired: Vec<Retired>,
}

/// A query for the stored objects of a region, ordered by digest. Objects that await deletion are left out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectsQuery {
    pub region: RegionId,
    /// The cursor for paging: only digests that sort after this one are listed.
    pub after: Option<Digest>,
    /// Whether to also look up when each repository last used an object. That costs two more reads for each repository.
    pub with_last_use: bool,
    /// If set, only the objects of repositories with this name are read, at any upstream. The last use is then looked
    /// up only for those repositories, and is zero for others that share an object.
    pub repository: Option<RepositoryName>,
}

impl ObjectsQuery {
    /// A query for the first page of all objects in a region.
    pub fn all(region: RegionId) -> Self {
        Self { region, after: None, with_last_use: false, repository: None }
    }
}

/// A stored blob or manifest, and the repositories that may serve it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReferencedObject {
    pub object: ObjectKey,
    pub stored: StoredObject,
    /// The repositories that may serve the object, at most a thousand.
    pub references: Vec<(UpstreamId, RepositoryName)>,
    /// When each repository in `references` last used the object. Empty unless the query set `with_last_use`. Reports
    /// show these times and not the object's overall `last_used`, which would reveal when other tenants pulled it.
    pub last_uses: Vec<Timestamp>,
}

/// One page of the stored objects of a region, without those that await deletion.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ObjectsPage {
    pub objects: Vec<ReferencedObject>,
    /// Where the next page begins; `None` after the last one.
    pub next: Option<Digest>,
}

/// An object in the store, with its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SizedObject {
    pub object: ObjectKey,
    /// The size of the object in bytes.
    pub size: u64,
}

/// A command that evicts the least recently used objects of a region: it marks them for deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EvictObjects {
    pub region: RegionId,
    /// The target size: how many bytes may remain stored after the eviction, not counting objects that await deletion.
    pub live_bytes: u64,
    /// Patterns of the images that are protected from this eviction.
    pub protected: Vec<ProtectedImages>,
    /// If set, the command evicts nothing, and only clears the "protected" marks on stored objects. Earlier evictions
    /// set these marks in order to skip the objects. The next eviction then checks again whether they are still
    /// protected.
    pub forget_protected: bool,
    /// The capacity in bytes that is divided among the groups. The protected images of a group are exempt from eviction
    /// only while the group stays within its share.
    pub divided_bytes: u64,
}

/// A pattern of images that are not evicted, as long as their group stays within its share of the object store.
///
/// The text form is `repository` or `repository:tag`, with `*` as a wildcard. It may be preceded by `group <path>` or
/// `upstream <name>`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ProtectedImages {
    /// The group or upstream whose images are protected. If the pattern has no `group` or `upstream` prefix, this is
    /// the group [`DEFAULT_GROUP`].
    pub owner: ImageOwner,
    image: ImagePattern,
    /// `None` protects the whole repository.
    tag: Option<TagPattern>,
}

/// The group or upstream to which a pattern of protected images applies. A repository name alone is ambiguous, because
/// the upstreams of different groups can have repositories with the same name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ImageOwner {
    /// All upstreams of a group.
    Group(GroupRef),
    /// One upstream, given by its id or its name. A name is looked up only in the group [`DEFAULT_GROUP`].
    Upstream(String),
}

/// The path of the group that is created when the server starts for the first time.
pub const DEFAULT_GROUP: &str = "default";

impl ImageOwner {
    /// Whether `upstream` is this owner or belongs to it. `group` must be the upstream's group.
    pub fn has(&self, group: &Group, upstream: &Upstream) -> bool {
        match self {
            Self::Group(GroupRef::Id(id)) => group.id == *id,
            Self::Group(GroupRef::Path(path)) => group.path == path.as_str(),
            Self::Upstream(name) => {
                let is_named = group.path == DEFAULT_GROUP && upstream.settings.name == *name;
                is_named || upstream.id.to_string() == *name
            }
        }
    }
}

impl fmt::Display for ImageOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(GroupRef::Id(id)) => write!(f, "group {id}"),
            Self::Group(GroupRef::Path(path)) => write!(f, "group {}", path.as_str()),
            Self::Upstream(name) => write!(f, "upstream {name}"),
        }
    }
}

/// Why a text is not a valid pattern of images to protect from eviction.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProtectedImagesError {
    #[error(transparent)]
    Pattern(#[from] PatternError),
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error("only `group <path>` or `upstream <name>` may precede the pattern")]
    Owner,
}

impl ProtectedImages {
    /// Whether the pattern matches the name of this repository. The caller checks that the pattern applies to the
    /// repository's upstream.
    pub fn includes(&self, repository: &RepositoryName) -> bool {
        self.image.matches(repository)
    }

    /// Adapts the pattern to an upstream: at Docker Hub, `nginx` also protects `library/nginx`. `None` if the pattern
    /// is meant for another upstream or group.
    pub fn at(&self, group: &Group, upstream: &Upstream) -> Option<Self> {
        if !self.owner.has(group, upstream) {
            return None;
        }

        let mut qualified = self.clone();
        qualified.image.qualify(&upstream.settings.namespaces().collect::<Vec<_>>());
        Some(qualified)
    }

    /// Whether the pattern names no tag, and so protects all content of the matching repositories from eviction.
    pub fn is_whole_repository(&self) -> bool {
        self.tag.is_none()
    }

    /// Whether the pattern applies to this tag.
    pub fn includes_tag(&self, tag: &Tag) -> bool {
        self.tag.as_ref().is_none_or(|pattern| pattern.matches(tag))
    }
}

impl FromStr for ProtectedImages {
    type Err = ProtectedImagesError;

    fn from_str(text: &str) -> Result<Self, ProtectedImagesError> {
        let (owner, pattern) = match text.rsplit_once(' ') {
            Some((owner, pattern)) => (owner.trim().split_once(' '), pattern),
            None => (Some(("group", DEFAULT_GROUP)), text),
        };
        let owner = match owner {
            Some(("group", group)) => ImageOwner::Group(group.trim().parse()?),
            Some(("upstream", name)) => ImageOwner::Upstream(name.trim().to_owned()),
            _ => return Err(ProtectedImagesError::Owner),
        };

        let (image, tag) = match pattern.split_once(':') {
            Some((image, tag)) => (image, Some(tag.parse()?)),
            None => (pattern, None),
        };
        Ok(Self { owner, image: image.parse()?, tag })
    }
}

impl fmt::Display for ProtectedImages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.owner, self.image.as_str())?;
        if let Some(tag) = &self.tag {
            write!(f, ":{}", tag.as_str())?;
        }
        Ok(())
    }
}
