//! The protobuf conversions that are written by hand, because the macros of this module cannot express them.

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use crate::cache::entry::ObjectKey;
use crate::cache::object::ReferencedObject;
use crate::configuration::registry::{GroupId, UpstreamId};
use crate::epoch::FencingToken;
use crate::image::name::RepositoryName;
use crate::pb::meta::v1 as pb;
use crate::records::checks::{AddedFindings, CheckRequest, CheckRun, FindingsSummary, Scan};
use crate::records::story::Cause;
use crate::records::story::groups::{StoryGroup, StoryGroups};
use crate::records::story::search::{CauseCount, FoundStories};
use crate::time::Timestamp;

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
            stored: self.stored.to_wire(),
            references: self.references.iter().enumerate().map(reference).collect(),
        }
    }

    fn from_message(m: pb::ReferencedObject) -> Result<Self, DecodeError> {
        const NAME: &str = "ReferencedObject";
        let mut last_uses: Vec<_> = m.references.iter().map(|m| Timestamp(m.last_used)).collect();
        if last_uses.iter().all(|used| used.0 == 0) {
            last_uses.clear();
        }

        let reference = |m: pb::ObjectReference| {
            Ok((UpstreamId(m.upstream), RepositoryName::from_wire(m.repository, "ObjectReference", "repository")?))
        };
        Ok(Self {
            object: ObjectKey { digest: WireField::from_wire(m.digest, NAME, "digest")?, token: FencingToken(m.token) },
            stored: WireField::from_wire(m.stored, NAME, "stored")?,
            references: m.references.into_iter().map(reference).collect::<Result<_, DecodeError>>()?,
            last_uses,
        })
    }
}

/// A request has no message of its own. It is encoded as a run in which all other fields are zero.
impl Record for CheckRequest {
    type Message = pb::CheckRun;

    fn to_message(&self) -> pb::CheckRun {
        CheckRun::new(self.clone(), Timestamp(0)).to_message()
    }

    fn from_message(m: pb::CheckRun) -> Result<Self, DecodeError> {
        CheckRun::from_message(m).map(CheckRun::into_request)
    }
}

impl Record for Scan {
    type Message = pb::Scan;

    fn to_message(&self) -> pb::Scan {
        let Self { worker, findings, changed_at, expires_at, added } = self;
        pb::Scan {
            worker: worker.clone(),
            findings: *findings,
            changed_at: changed_at.0,
            expires_at: expires_at.0,
            added: added.as_ref().map(|added| added.summary.to_message()),
            added_at: added.as_ref().map_or(0, |added| added.at.0),
        }
    }

    fn from_message(m: pb::Scan) -> Result<Self, DecodeError> {
        let added = m.added.map(FindingsSummary::from_message).transpose()?;
        Ok(Self {
            worker: m.worker,
            findings: m.findings,
            changed_at: Timestamp(m.changed_at),
            expires_at: Timestamp(m.expires_at),
            added: added.map(|summary| AddedFindings { summary, at: Timestamp(m.added_at) }),
        })
    }
}

impl Record for FoundStories {
    type Message = pb::FoundStories;

    fn to_message(&self) -> pb::FoundStories {
        let cause = |(cause, count): (&Cause, &CauseCount)| pb::CauseCount {
            cause: cause.name().to_owned(),
            requests: count.requests,
            first_at: count.first_at.0,
        };
        let group = |group: &StoryGroup| pb::StoryGroup { pulls: group.pulls, latest: Some(group.latest.to_message()) };
        pb::FoundStories {
            stories: self.stories.to_wire(),
            causes: self.causes.iter().map(cause).collect(),
            groups: self.groups.sorted().into_iter().map(group).collect(),
            has_more_groups: self.groups.is_truncated,
        }
    }

    fn from_message(m: pb::FoundStories) -> Result<Self, DecodeError> {
        let cause = |m: pb::CauseCount| {
            (Cause::from_name(&m.cause), CauseCount { requests: m.requests, first_at: Timestamp(m.first_at) })
        };
        let stories = WireField::from_wire(m.stories, "FoundStories", "stories")?;
        let group = |m: pb::StoryGroup| {
            let latest = m.latest.ok_or(DecodeError::field("StoryGroup", "latest"))?;
            Ok(StoryGroup { pulls: m.pulls, latest: Record::from_message(latest)? })
        };
        let groups = m.groups.into_iter().map(group).collect::<Result<Vec<_>, DecodeError>>()?;
        let groups = StoryGroups::new(groups, m.has_more_groups);
        Ok(Self { stories, causes: m.causes.into_iter().map(cause).collect(), groups })
    }
}

/// Decodes only the id of the owning group from the stored row of a registry or an upstream.
pub fn group_of_row(row: &[u8]) -> Result<GroupId, DecodeError> {
    let message = <pb::OfGroup as prost::Message>::decode(row);
    message.map(|row| GroupId(row.group)).map_err(|error| DecodeError::Protobuf(error.to_string()))
}
