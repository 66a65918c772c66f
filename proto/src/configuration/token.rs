//! Access tokens, roles and signing keys.

use std::time::Duration;

use sha2::{Digest as _, Sha256};

use super::check_name::CheckName;
use super::registry::{GroupId, SigningKeyId, TokenId};
use super::secret::SealedSecret;
use crate::time::Timestamp;

/// Prefix of every token, so that secret scanners recognise a leaked one.
pub const TOKEN_PREFIX: &str = "rst_";

/// Name of the admin token, which belongs to the first group.
pub const ADMIN_TOKEN_NAME: &str = "admin";

/// How long a secret is recognised after it has expired, or was revoked or replaced. A client that presents it even
/// later has been abandoned, or is not one of the operator's.
pub const FORMER_SECRET_KEPT: Duration = Duration::from_hours(7 * 24);

/// How long a revoked or replaced secret cannot be given to a token again. It may have leaked, and still be in a
/// configuration that a pipeline applies.
pub const REVOKED_SECRET_KEPT: Duration = Duration::from_hours(400 * 24);

/// The SHA-256 hash of an access token. A slow password hash is not needed, because a generated token has 256 random
/// bits. The hash is therefore cheap enough to compute on every pull.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenHash(pub [u8; 32]);

impl TokenHash {
    /// The hash of a presented token.
    pub fn of(token: &str) -> Self {
        Self(Sha256::digest(token.as_bytes()).into())
    }
}

/// The permissions of a token. Within the token's own group, each role includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Pulls, lists and reads.
    Reader,
    /// Reads the audit log of its group, and who pulled what.
    Auditor,
    /// Reads those of every group.
    GlobalAuditor,
    /// Creates, changes and deletes in its group.
    Maintainer,
    /// Everything, in every group.
    Admin,
}

impl Role {
    /// Whether the role reads the audit log of every group.
    pub fn audits_all_groups(self) -> bool {
        matches!(self, Self::GlobalAuditor | Self::Admin)
    }

    /// Whether the role has every permission of `other`, in all groups.
    pub fn includes(self, other: Self) -> bool {
        self >= other && (self.audits_all_groups() || !other.audits_all_groups())
    }
}

/// The record of an access token. The token itself is not stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    pub id: TokenId,
    pub name: String,
    pub hash: TokenHash,
    /// The group that the token is limited to; ignored for admins.
    pub group: GroupId,
    pub role: Role,
    /// When the token was issued.
    pub created_at: Timestamp,
    /// When the token expires; `None` means never.
    pub expires_at: Option<Timestamp>,
    /// Set for the token of a worker, which may do nothing but run this check.
    pub check: Option<CheckName>,
    /// Whether it is the token of a *shared worker*: one of the company's, which runs its check for all groups.
    pub all_groups: bool,
    /// `None` if the token still has its first secret.
    pub rotation: Option<TokenRotation>,
}

/// The latest rotation of a token's secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRotation {
    /// How often the token has been rotated.
    pub generation: u64,
    pub at: Timestamp,
    /// Earlier secrets that were still valid after this rotation. They may have expired since.
    pub previous: Vec<PreviousSecret>,
}

/// A secret that was replaced, and that stays valid until its clients have received the new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PreviousSecret {
    pub hash: TokenHash,
    /// The token's [generation](Token::generation) while this was its current secret.
    pub generation: u64,
    pub expires_at: Timestamp,
}

impl Token {
    /// The number of the current secret, starting at 0. A JWT records it, so that it expires with the secret that it
    /// was issued for.
    pub fn generation(&self) -> u64 {
        self.rotation.as_ref().map_or(0, |rotation| rotation.generation)
    }

    /// When the current secret was issued.
    pub fn issued_at(&self) -> Timestamp {
        self.rotation.as_ref().map_or(self.created_at, |rotation| rotation.at)
    }

    pub fn previous_secrets(&self) -> &[PreviousSecret] {
        self.rotation.as_ref().map_or(&[], |rotation| &rotation.previous)
    }

    /// Whether `hash` belongs to the current secret or to a previous one.
    pub fn has_secret(&self, hash: &TokenHash) -> bool {
        self.hash == *hash || self.previous_secrets().iter().any(|secret| secret.hash == *hash)
    }

    /// The token as it appears to the clients of each of its secrets, including the current one.
    pub fn with_each_secret(&self) -> impl Iterator<Item = Self> {
        let current = self.rotation.clone().map(|rotation| TokenRotation { previous: Vec::new(), ..rotation });
        let previous = self.previous_secrets().iter().map(|secret| self.with_secret(secret));
        previous.chain([Self { rotation: current, ..self.clone() }])
    }

    /// The token as it appears to a client that presents a previous secret: the same identity, with that secret's
    /// expiry time.
    #[must_use]
    pub fn with_secret(&self, secret: &PreviousSecret) -> Self {
        let rotation = TokenRotation { generation: secret.generation, at: self.issued_at(), previous: Vec::new() };
        Self { hash: secret.hash, expires_at: Some(secret.expires_at), rotation: Some(rotation), ..self.clone() }
    }
}

/// The latest use of an access token, which a gateway reports to the metadata nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TokenUse {
    pub token: TokenId,
    /// When the token was last used.
    pub used_at: Timestamp,
}

/// An Ed25519 key pair that signs Roadstead's own JWTs. Every gateway has all key pairs, because one gateway verifies
/// what another one signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SigningKey {
    /// The ID of the signing key. It is the `kid` of the JWTs that the key signs.
    pub id: SigningKeyId,
    /// The private key; only gateways can decrypt it.
    pub sealed: SealedSecret,
    pub public: [u8; 32],
    /// When the key was added. New JWTs are signed with the newest key that is still in use.
    pub created_at: Timestamp,
    /// When the key was retired and stopped signing. JWTs that it signed earlier are valid until they expire.
    pub retired_at: Option<Timestamp>,
}
