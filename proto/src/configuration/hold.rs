//! Holds: after a recall, a repository's tags get no new images until a person trusts its publisher again. Like
//! decisions, they are part of the configuration.

use super::decision::is_company;
use super::id::GroupId;
use crate::image::digest::Digest;
use crate::image::full_name::FullName;
use crate::image::name::Tag;
use crate::time::Timestamp;

/// One period in which a repository is held. The row outlasts the hold, because the images that it has kept waiting must
/// still be confirmed by their upstream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hold {
    pub name: FullName,
    /// The group that made the recalls. `None` for recalls in all groups. The company's holds cover all groups too.
    pub group: Option<GroupId>,
    /// For the company's recalls: the only group in which `name` means this repository.
    pub only_in: Option<GroupId>,
    /// The recalled digests behind the hold, the earliest first. A digest is removed when its recall is undone.
    pub recalls: Vec<Digest>,
    pub since: Timestamp,
    /// When a person accepted the repository, or undid the last of `recalls`.
    pub ended_at: Option<Timestamp>,
    pub former_pins: Vec<FormerPin>,
}

/// A pin that was removed or changed while its repository was held. The images that it kept from its tag still wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormerPin {
    pub group: GroupId,
    pub tag: Tag,
    pub digest: Digest,
}

/// Asks for a repository to be held because of a recall.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HoldRequest {
    pub name: FullName,
    /// As in [`Hold`].
    pub only_in: Option<GroupId>,
    pub recall: Digest,
}

impl Hold {
    pub fn is_open(&self) -> bool {
        self.ended_at.is_none()
    }

    pub fn covers(&self, group: GroupId) -> bool {
        self.only_group().is_none_or(|only| only == group)
    }

    /// The digests of the former pins of a tag.
    pub fn formerly_pinned(&self, tag: &Tag) -> impl Iterator<Item = Digest> {
        self.former_pins.iter().filter(move |pin| pin.tag == *tag).map(|pin| pin.digest)
    }

    /// The hold with only those former pins that have applied in `group`.
    #[must_use]
    pub fn seen_by(&self, group: Option<GroupId>) -> Self {
        let mut hold = self.clone();
        hold.former_pins.retain(|pin| Some(pin.group) == group || pin.group == GroupId::COMPANY);
        hold
    }

    /// Who can end the hold and how, to follow "until" in a sentence. `binds_others` says that it is the company's, and that
    /// other groups exist.
    pub fn way_out(&self, binds_others: bool) -> String {
        match self.group {
            Some(_) if binds_others => format!("an admin runs `roadstead image accept {} --group default`", self.name),
            Some(_) => format!("a maintainer runs `roadstead image accept {}`", self.name),
            None => format!("an admin runs `roadstead image accept {} --all-groups`", self.name),
        }
    }

    /// The one group that the hold covers. `None` if it covers all.
    pub fn only_group(&self) -> Option<GroupId> {
        self.only_in.or(self.group.filter(|_| !is_company(self.group)))
    }
}
