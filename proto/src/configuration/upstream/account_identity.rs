//! The stored credentials of an upstream, and the identity of an account at a registry.

use super::url::RegistryBaseUrl;
use crate::configuration::secret::SealedSecret;
use crate::epoch::Revision;
use crate::time::Timestamp;

/// A keyed hash of a user name and password, which identifies credentials without revealing them. It is all zeros for
/// anonymous access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct CredentialId(pub [u8; 16]);

/// Identifies where content is downloaded from: a registry (or a repository prefix in it), and the account that is used
/// there. Several upstreams can have the same source.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SourceId {
    pub base: RegistryBaseUrl,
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
    /// The values of `id` under the cluster's previous secret keys. `id` is a keyed hash, so it changes when the secret
    /// key is rotated. These values let the same credentials be recognised across a rotation.
    pub former_ids: Vec<CredentialId>,
    /// When the password was last changed while the user name stayed the same. The state machine sets this field.
    /// Unlike a new user name, such a change does not invalidate the upstream's cache.
    pub rotation: Option<Rotation>,
}

/// When an upstream's password was replaced. The old password may have had access to more images than the new one, so
/// content that was cached earlier is treated with more caution.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rotation {
    /// Cached tags that were last checked before this time are revalidated with the new password.
    pub at: Timestamp,
    /// The revision (raft log index) of the password change. Content that was cached before it is not shared with other
    /// upstreams. That check uses the revision instead of a timestamp, because a clock can be set back.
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
