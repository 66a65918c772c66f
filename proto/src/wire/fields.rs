//! Conversions of single fields, which messages of several kinds share.

use std::time::Duration;

use super::codec::{DecodeError, Record};
use crate::cache::entry::{ContentKind, EntryRef};
use crate::cache::lease::LeaseKey;
use crate::configuration::registry::{RegionId, UpstreamId};
use crate::configuration::token::Role;
use crate::configuration::upstream::{Base, CredentialId, SourceId};
use crate::image::digest::{Algorithm, Digest};
use crate::image::name::{Reference, RepositoryName, Tag};
use crate::pb::meta::v1 as pb;

pub(super) fn required<T>(value: Option<T>, message: &'static str, field: &'static str) -> Result<T, DecodeError> {
    value.ok_or(DecodeError::field(message, field))
}

pub(super) fn region(text: &str, message: &'static str) -> Result<RegionId, DecodeError> {
    text.parse().map_err(|_| DecodeError::field(message, "region"))
}

pub(super) fn entry_to(entry: &EntryRef) -> pb::EntryRef {
    let kind = match &entry.reference {
        Reference::Tag(tag) => pb::reference::Kind::Tag(tag.as_str().to_owned()),
        Reference::Digest(digest) => pb::reference::Kind::Digest(digest.hash().to_vec()),
    };
    pb::EntryRef {
        upstream: entry.upstream.0,
        repository: entry.repository.as_str().to_owned(),
        reference: Some(pb::Reference { kind: Some(kind) }),
    }
}

pub(super) fn entry_from(entry: Option<pb::EntryRef>) -> Result<EntryRef, DecodeError> {
    const NAME: &str = "EntryRef";
    let entry = required(entry, NAME, "entry")?;
    let reference = match required(entry.reference.and_then(|reference| reference.kind), NAME, "reference")? {
        pb::reference::Kind::Tag(tag) => Reference::Tag(tag.parse().map_err(|_| DecodeError::field(NAME, "tag"))?),
        pb::reference::Kind::Digest(hash) => Reference::Digest(digest(&hash, NAME)?),
    };
    let repository = entry.repository.parse().map_err(|_| DecodeError::field(NAME, "repository"))?;
    Ok(EntryRef { upstream: UpstreamId(entry.upstream), repository, reference })
}

pub(super) fn key_to(key: &LeaseKey) -> pb::LeaseKey {
    let kind = match key {
        LeaseKey::Blob { region, source, digest } => pb::lease_key::Kind::Blob(pb::BlobKey {
            region: region.as_str().to_owned(),
            base: source.base.as_str().to_owned(),
            credential: source.credential.0.to_vec(),
            digest: digest.hash().to_vec(),
        }),
        LeaseKey::Manifest(entry) => pb::lease_key::Kind::Manifest(entry_to(entry)),
    };
    pb::LeaseKey { kind: Some(kind) }
}

pub(super) fn key_from(key: Option<pb::LeaseKey>) -> Result<LeaseKey, DecodeError> {
    const NAME: &str = "LeaseKey";
    Ok(match required(key.and_then(|key| key.kind), NAME, "kind")? {
        pb::lease_key::Kind::Blob(blob) => LeaseKey::Blob {
            region: region(&blob.region, NAME)?,
            source: SourceId {
                base: Base::from_stored(blob.base),
                credential: credential_from(&blob.credential, NAME)?,
            },
            digest: digest(&blob.digest, NAME)?,
        },
        pb::lease_key::Kind::Manifest(entry) => LeaseKey::Manifest(entry_from(Some(entry))?),
    })
}

pub(super) fn digest(bytes: &[u8], message: &'static str) -> Result<Digest, DecodeError> {
    let algorithm = if bytes.len() == Algorithm::Sha512.hash_len() { Algorithm::Sha512 } else { Algorithm::Sha256 };
    Digest::from_hash(algorithm, bytes).ok_or(DecodeError::field(message, "digest"))
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn kind_to(kind: ContentKind) -> i32 {
    match kind {
        ContentKind::Blob => pb::ContentKind::Blob.into(),
        ContentKind::Manifest => pb::ContentKind::Manifest.into(),
    }
}

pub(super) fn kind_from(kind: i32, message: &'static str) -> Result<ContentKind, DecodeError> {
    match pb::ContentKind::try_from(kind) {
        Ok(pb::ContentKind::Blob) => Ok(ContentKind::Blob),
        Ok(pb::ContentKind::Manifest) => Ok(ContentKind::Manifest),
        Err(_) => Err(DecodeError::field(message, "kind")),
    }
}

pub(super) fn role_to(role: Role) -> i32 {
    match role {
        Role::Reader => pb::Role::Reader.into(),
        Role::Maintainer => pb::Role::Maintainer.into(),
        Role::Admin => pb::Role::Admin.into(),
    }
}

pub(super) fn role_from(role: i32, message: &'static str) -> Result<Role, DecodeError> {
    match pb::Role::try_from(role) {
        Ok(pb::Role::Reader) => Ok(Role::Reader),
        Ok(pb::Role::Maintainer) => Ok(Role::Maintainer),
        Ok(pb::Role::Admin) => Ok(Role::Admin),
        Err(_) => Err(DecodeError::field(message, "role")),
    }
}

pub(super) fn sha1_from(bytes: &[u8], message: &'static str) -> Result<Option<[u8; 20]>, DecodeError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    bytes.try_into().map(Some).map_err(|_| DecodeError::field(message, "sha1"))
}

pub(super) fn credential_from(bytes: &[u8], message: &'static str) -> Result<CredentialId, DecodeError> {
    bytes.try_into().map(CredentialId).map_err(|_| DecodeError::field(message, "credential"))
}

/// Decodes a limit. A number that does not fit means no limit.
pub(super) fn count(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

pub(super) fn all<R: Record>(messages: Vec<R::Message>) -> Result<Vec<R>, DecodeError> {
    messages.into_iter().map(R::from_message).collect()
}

pub(super) fn optional<R: Record>(message: Option<R::Message>) -> Result<Option<R>, DecodeError> {
    message.map(R::from_message).transpose()
}

pub(super) fn repository(text: &str, message: &'static str) -> Result<RepositoryName, DecodeError> {
    text.parse().map_err(|_| DecodeError::field(message, "repository"))
}

pub(super) fn tag(text: &str, message: &'static str) -> Result<Tag, DecodeError> {
    text.parse().map_err(|_| DecodeError::field(message, "tag"))
}
