//! The stored credentials of an upstream, and the identity of an account at a registry.

use super::url::Base;
use crate::configuration::secret::SealedSecret;
use crate::epoch::Revision;
use crate::time::Timestamp;

/// Distinguishes credentials without containing them: a keyed hash of user name and password, zero for anonymous
/// access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct CredentialId(pub [u8; 16]);

/// Identifies where content is downloaded from: a registry (or a repository prefix in it), and the account that is used
/// there. Several upstreams can have the same source.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SourceId {
    pub base: Base,
    /// Identifies the credentials that are used at the registry.
    pub credential: CredentialId,
}

/// Credentials of an upstream, as stored in the metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The user name. Unlike the password, it is shown in the management API.
    pub username: String,
    /// The encrypted password. Only gateways can decrypt it.
    pub password: SealedSecret,
    /// A keyed hash of the user name and password, by which credentials are compared without decrypting them.
    pub id: CredentialId,
    /// The keyed hashes of the user name and password under earlier secret keys. During a key rotation, they link
    /// content recorded under an earlier hash to these credentials.
    pub former_ids: Vec<CredentialId>,
    /// Set by the state machine if the password replaced an earlier password of the same user. Such a change keeps the
    /// upstream's cache entries.
    pub rotation: Option<Rotation>,
}

/// The moment at which an upstream's password was replaced. It is recorded because the earlier password may have had
/// access to more images.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rotation {
    /// Cached tags that were last checked before this time are revalidated with the new password.
    pub at: Timestamp,
    /// The revision (raft log index) of the password change. Content that was cached before it is not shared with other
    /// upstreams. A time would not do, because a clock can be set back.
    pub revision: Revision,
}

impl Credentials {
    /// Whether both have the same user name and password. Their keyed hashes are compared, including the hashes under
    /// earlier secret keys.
    pub fn is_same_pair(&self, other: &Self) -> bool {
        let ids =
            |credentials: &Self| credentials.former_ids.iter().copied().chain([credentials.id]).collect::<Vec<_>>();
        let other_ids = ids(other);
        ids(self).iter().any(|id| other_ids.contains(id))
    }
}
