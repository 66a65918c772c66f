//! Objects in the store of a region: the space that they take, and which of them may be deleted.
//!
//! An object is *live* while a location names it, and *retired* afterwards. Its bytes are deleted once no gateway of the
//! region reads them.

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
    /// Objects that are to be deleted.
    pub retired_objects: u64,
    pub retired_bytes: u64,
    /// No object that was used after this time was evicted. `None` before the first eviction.
    pub evicted_until: Option<Timestamp>,
}

impl StoreUsage {
    /// All bytes in the store, including those that are to be deleted.
    pub fn bytes(&self) -> u64 {
        self.live_bytes.saturating_add(self.retired_bytes)
    }
}

/// A row of `Table::Objects`: a live object and its position in the eviction order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredObject {
    /// Its size in bytes.
    pub size: u64,
    pub kind: ContentKind,
    /// When it was last used in its region, or stored.
    pub last_used: Timestamp,
    /// Its position in the eviction order if an eviction found it protected: after all others.
    pub protected_position: Option<EvictionPosition>,
    /// The group whose part of the store it takes: the first one that pulled it.
    pub group: GroupId,
    /// Whether it was prefetched, and no client has read it since.
    pub is_unread: bool,
}

impl StoredObject {
    pub fn position(&self) -> EvictionPosition {
        self.protected_position.unwrap_or(EvictionPosition::used_at(self.last_used))
    }
}

/// The place of an object in the eviction order: by last use, and protected objects after all others. The number is stored in keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EvictionPosition(pub u64);

impl EvictionPosition {
    /// Before all protected objects, and after all others.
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

    /// The last use of an object that is not protected.
    pub fn last_used(self) -> Option<Timestamp> {
        (!self.is_protected()).then_some(Timestamp(self.0))
    }
}

/// A row of `Table::RetiredObjects`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetiredObject {
    /// Its size in bytes.
    pub size: u64,
    pub retired_at: Timestamp,
}

/// A retired object, as it is listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retired {
    /// The revision at which it was retired.
    pub revision: Revision,
    pub object: ObjectKey,
    /// Its size in bytes.
    pub size: u64,
    pub retired_at: Timestamp,
    /// Whether it was recorded after it was retired. It must not be deleted then.
    pub is_live: bool,
}

/// A query for the space of a region's store, and for its retired objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageQuery {
    pub region: RegionId,
    /// Only objects that were retired after this revision.
    pub after: Revision,
}

/// The space of a region's store, and its retired objects.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StorageView {
    pub usage: StoreUsage,
    /// In the order in which they were retired; the first some thousand.
    pub retired: Vec<Retired>,
}

/// A query for the live objects of a region, ordered by digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectsQuery {
    pub region: RegionId,
    /// Only digests after this one.
    pub after: Option<Digest>,
    /// Whether to look up the last use by each repository, which costs two reads each.
    pub with_last_use: bool,
}

/// A live object, and the repositories that may read it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReferencedObject {
    pub object: ObjectKey,
    pub stored: StoredObject,
    /// The repositories with access to it, at most a thousand.
    pub references: Vec<(UpstreamId, RepositoryName)>,
    /// When each of them last used it. Empty if that was not requested. `stored.last_used` is the last use by any of them, which
    /// other groups must not learn.
    pub last_uses: Vec<Timestamp>,
}

/// A page of live objects.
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
    /// Its size in bytes.
    pub size: u64,
}

/// Retires the objects that were not used for longest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EvictObjects {
    pub region: RegionId,
    /// The bytes that the live objects may take afterwards.
    pub live_bytes: u64,
    /// Images that are kept.
    pub protected: Vec<ProtectedImages>,
    /// Only these objects. Empty for all.
    pub selected: Vec<Digest>,
    /// Evicts nothing. The next eviction then examines all objects again that were found protected.
    pub forget_protected: bool,
    /// The bytes that the groups divide. Protected images of a group are safe within its part of them.
    pub divided_bytes: u64,
}

/// Images that are not evicted while their group takes no more than its part: `repository` or `repository:tag`, each with `*`, after
/// `group <path>` or `upstream <name>`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ProtectedImages {
    /// [`DEFAULT_GROUP`] if the text names none.
    pub owner: ImageOwner,
    image: ImagePattern,
    /// `None` protects the whole repository.
    tag: Option<TagPattern>,
}

/// Whose images a pattern means. A name of a repository alone is no identity: each group can have an upstream with such a repository.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ImageOwner {
    /// All upstreams of a group.
    Group(GroupRef),
    /// An upstream of the group [`DEFAULT_GROUP`], by its name, or any upstream, by its id.
    Upstream(String),
}

/// The path of the group that the first start creates.
pub const DEFAULT_GROUP: &str = "default";

impl ImageOwner {
    /// Whether an upstream of this group belongs to the owner.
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

/// The text is no pattern of protected images.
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
    /// Whether the pattern applies to images of this repository, at an upstream of its owner.
    pub fn includes(&self, repository: &RepositoryName) -> bool {
        self.image.matches(repository)
    }

    /// The pattern with what it means at an upstream: `nginx` also protects `library/nginx` at Docker Hub. `None` if the upstream
    /// has another owner.
    pub fn at(&self, group: &Group, upstream: &Upstream) -> Option<Self> {
        let mut qualified = self.owner.has(group, upstream).then(|| self.clone())?;
        qualified.image.qualify(&upstream.settings.namespaces().collect::<Vec<_>>());
        Some(qualified)
    }

    /// Whether it protects all content of the repositories that it applies to.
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
        let (owner, pattern) = text.rsplit_once(' ').unzip();
        let pattern = pattern.unwrap_or(text);
        let owner = match owner.map_or(Some(("group", DEFAULT_GROUP)), |owner| owner.trim().split_once(' ')) {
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
        self.tag.iter().try_for_each(|tag| write!(f, ":{}", tag.as_str()))
    }
}
