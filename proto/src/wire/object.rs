//! Stored objects: domain ↔ protobuf.

use super::codec::{DecodeError, Record};
use super::fields::{digest, repository, required};
use crate::cache::entry::ObjectKey;
use crate::cache::object::{ReferencedObject, Retired, SizedObject, StoredObject};
use crate::configuration::registry::UpstreamId;
use crate::epoch::{FencingToken, Revision};
use crate::image::name::RepositoryName;
use crate::pb::meta::v1 as pb;
use crate::time::Timestamp;

pub(super) fn object_to(object: &ObjectKey, size: u64) -> pb::Object {
    pb::Object { digest: object.digest.hash().to_vec(), token: object.token.0, size }
}

pub(super) fn object_from(m: &pb::Object) -> Result<ObjectKey, DecodeError> {
    Ok(ObjectKey { digest: digest(&m.digest, "Object")?, token: FencingToken(m.token) })
}

pub(super) fn retired_ref_to((revision, object): &(Revision, ObjectKey)) -> pb::RetiredRef {
    pb::RetiredRef { revision: revision.0, digest: object.digest.hash().to_vec(), token: object.token.0 }
}

pub(super) fn retired_ref_from(m: &pb::RetiredRef) -> Result<(Revision, ObjectKey), DecodeError> {
    let object = ObjectKey { digest: digest(&m.digest, "RetiredRef")?, token: FencingToken(m.token) };
    Ok((Revision(m.revision), object))
}

pub(super) fn keys_to(region: &str, objects: &[ObjectKey]) -> pb::ObjectKeys {
    pb::ObjectKeys { region: region.to_owned(), objects: objects.iter().map(|object| object_to(object, 0)).collect() }
}

pub(super) fn keys_from(m: &pb::ObjectKeys) -> Result<Vec<ObjectKey>, DecodeError> {
    m.objects.iter().map(object_from).collect()
}

impl Record for ReferencedObject {
    type Message = pb::ReferencedObject;

    fn to_message(&self) -> pb::ReferencedObject {
        let reference = |(at, (upstream, repository)): (usize, &(UpstreamId, RepositoryName))| pb::ObjectReference {
            upstream: upstream.0,
            repository: repository.as_str().to_owned(),
            last_used: self.last_uses.get(at).map_or(0, |used| used.0),
        };
        pb::ReferencedObject {
            digest: self.object.digest.hash().to_vec(),
            token: self.object.token.0,
            stored: Some(self.stored.to_message()),
            references: self.references.iter().enumerate().map(reference).collect(),
        }
    }

    fn from_message(m: pb::ReferencedObject) -> Result<Self, DecodeError> {
        const NAME: &str = "ReferencedObject";
        let mut last_uses: Vec<_> = m.references.iter().map(|m| Timestamp(m.last_used)).collect();
        if last_uses.iter().all(|used| used.0 == 0) {
            last_uses.clear();
        }
        let reference =
            |m: pb::ObjectReference| Ok((UpstreamId(m.upstream), repository(&m.repository, "ObjectReference")?));
        Ok(Self {
            object: ObjectKey { digest: digest(&m.digest, NAME)?, token: FencingToken(m.token) },
            stored: StoredObject::from_message(required(m.stored, NAME, "stored")?)?,
            references: m.references.into_iter().map(reference).collect::<Result<_, DecodeError>>()?,
            last_uses,
        })
    }
}

impl Record for SizedObject {
    type Message = pb::Object;

    fn to_message(&self) -> pb::Object {
        object_to(&self.object, self.size)
    }

    fn from_message(m: pb::Object) -> Result<Self, DecodeError> {
        Ok(Self { object: object_from(&m)?, size: m.size })
    }
}

impl Record for Retired {
    type Message = pb::Retired;

    fn to_message(&self) -> pb::Retired {
        pb::Retired {
            revision: self.revision.0,
            digest: self.object.digest.hash().to_vec(),
            token: self.object.token.0,
            size: self.size,
            retired_at: self.retired_at.0,
            is_live: self.is_live,
        }
    }

    fn from_message(m: pb::Retired) -> Result<Self, DecodeError> {
        Ok(Self {
            revision: Revision(m.revision),
            object: ObjectKey { digest: digest(&m.digest, "Retired")?, token: FencingToken(m.token) },
            size: m.size,
            retired_at: Timestamp(m.retired_at),
            is_live: m.is_live,
        })
    }
}
