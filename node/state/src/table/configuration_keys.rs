//! The keys of the configuration that are not IDs, and the key of a sign-out.

use roadstead_proto::configuration::decision::DigestDecision;
use roadstead_proto::configuration::prefix::Prefix;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::{Rule, TagPattern};
use roadstead_proto::configuration::token::TokenHash;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::time::Timestamp;

use super::encoding::{AsKey, Key, stored_as, struct_key};
use super::parts::Unterminated;

stored_as!(TokenHash: [u8; 32], |hash| hash.0, |bytes| Some(Self(bytes)));
stored_as!(Prefix: Unterminated, |prefix| Unterminated(prefix.as_str()), |text| text.0.parse().ok());

/// The tag that a group has pinned, as its rule spells it.
#[derive(Debug, Clone)]
pub struct PinKey {
    group: GroupId,
    image: String,
    tag: String,
}

struct_key!(PinKey { group: GroupId, image: String, tag: String });

impl PinKey {
    /// The key under which `pin` is stored.
    pub fn of(group: GroupId, pin: &Rule) -> Self {
        let tag = pin.tag.as_ref().map_or("", TagPattern::as_str);
        Self { group, image: pin.image.as_str().to_owned(), tag: tag.to_owned() }
    }
}

/// The fields of a [`DigestDecision`] that say what it applies to.
#[derive(Debug, Clone)]
pub struct DecisionKey {
    digest: Digest,
    group: Option<GroupId>,
    /// The full name. Empty if the decision applies under every name.
    name: String,
    /// The recalled digest that has caused this decision.
    cause: Option<Digest>,
    only_in: Option<GroupId>,
}

impl DecisionKey {
    /// The key under which `decision` is stored.
    pub fn of(decision: &DigestDecision) -> Self {
        Self {
            digest: decision.digest,
            group: decision.group,
            name: decision.name.as_deref().unwrap_or_default().to_owned(),
            cause: decision.cause,
            only_in: decision.only_in,
        }
    }
}

impl Key for DecisionKey {
    type Parts = (Digest, Option<GroupId>, String);

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let (digest, group, name) = Self::Parts::read(bytes)?;
        let cause = if bytes.len() > size_of::<GroupId>() { Some(Key::read(bytes)?) } else { None };
        let only_in = if bytes.is_empty() { None } else { Key::read(bytes)? };
        Some(Self { digest, group, name, cause, only_in })
    }
}

impl AsKey<Self> for DecisionKey {
    fn write(&self, bytes: &mut Vec<u8>) {
        (self.digest, self.group, &self.name).write(bytes);
        match (self.cause, self.only_in) {
            (Some(cause), only_in) => (cause, only_in).write(bytes),
            (None, Some(only_in)) => only_in.write(bytes),
            (None, None) => {}
        }
    }
}

/// A session of the web interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignOutKey {
    /// The token or person that had signed in.
    pub owner: String,
    pub ends_at: Timestamp,
}

impl Key for SignOutKey {
    type Parts = (String, Timestamp);

    /// Reads from the end, because the owner is not validated and so may contain a zero byte.
    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let (owner, ends_at) = std::mem::take(bytes).split_last_chunk()?;
        let owner = str::from_utf8(owner.strip_suffix(&[0])?).ok()?;
        Some(Self { owner: owner.to_owned(), ends_at: Timestamp(u64::from_be_bytes(*ends_at)) })
    }
}

impl AsKey<Self> for SignOutKey {
    fn write(&self, bytes: &mut Vec<u8>) {
        (&self.owner, self.ends_at).write(bytes);
    }
}
