//! The stored credentials of an upstream, and the identity of an account at a registry.

use super::url::Base;
use crate::configuration::secret::SealedSecret;
use crate::epoch::Revision;
use crate::time::Timestamp;

/// Distinguishes credentials without containing them: a keyed hash of user name and password, zero for anonymous access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct CredentialId(pub [u8; 16]);

/// An account at a registry, or at a part of one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SourceId {
    pub base: Base,
    /// The account used there.
    pub credential: CredentialId,
}

/// Credentials of an upstream, as stored in the metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    /// Shown in the management API.
    pub username: String,
    /// Only gateways can decrypt it.
    pub password: SealedSecret,
    /// Identity of the user name and password.
    pub id: CredentialId,
    /// The identities under former secret keys that are being replaced, so that content stored under them is recognised.
    pub former_ids: Vec<CredentialId>,
    /// Set by the state machine if the password replaced another one of the same user, whose cache entries stay.
    pub rotation: Option<Rotation>,
}

/// When a password was replaced. The earlier one may have had more access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rotation {
    /// Tags that were checked before this time are checked again.
    pub at: Timestamp,
    /// Content that was recorded before this revision is not shared. A time cannot decide that, because a clock may be set back.
    pub revision: Revision,
}

impl Credentials {
    /// Whether both have the same user name and password, under any of their secret keys.
    pub fn is_same_pair(&self, other: &Self) -> bool {
        let ids =
            |credentials: &Self| credentials.former_ids.iter().copied().chain([credentials.id]).collect::<Vec<_>>();
        let other_ids = ids(other);
        ids(self).iter().any(|id| other_ids.contains(id))
    }
}
