//! Stories: domain ↔ protobuf.

use std::time::Duration;

use super::codec::{DecodeError, Record};
use super::fields::{all, count, millis, parsed};
use super::pb::meta::v1 as pb;
use crate::domain::clues::Clues;
use crate::domain::registry::{GroupId, RegistryId};
use crate::domain::story::{Cause, CauseCount, FoundStories, Step, Story, StoryQuery, StorySpace};
use crate::domain::time::Timestamp;

impl Record for Step {
    type Message = pb::Step;

    fn to_message(&self) -> pb::Step {
        let Self { after, text, detail, cause } = self.clone();
        pb::Step { after_ms: millis(after), text, detail, cause: cause.map(|cause| cause.name().to_owned()) }
    }

    fn from_message(pb::Step { after_ms, text, detail, cause }: pb::Step) -> Result<Self, DecodeError> {
        Ok(Self { after: Duration::from_millis(after_ms), text, detail, cause: cause.as_deref().map(Cause::from_name) })
    }
}

impl Record for Story {
    type Message = pb::Story;

    fn to_message(&self) -> pb::Story {
        pb::Story {
            at: self.at.0,
            request_id: self.request_id.clone(),
            gateway: self.gateway.clone(),
            group: self.group.map(|id| id.0),
            registry: self.registry.map(|id| id.0),
            repository: self.repository.as_ref().map(ToString::to_string),
            reference: self.reference.as_ref().map(ToString::to_string),
            operation: self.operation.clone(),
            principal: self.principal.clone(),
            account: self.account.clone(),
            client: self.client.to_string(),
            status: self.status.into(),
            has_failed: self.has_failed,
            cause: self.cause.name().to_owned(),
            summary: self.summary.clone(),
            steps: self.steps.iter().map(Record::to_message).collect(),
            trace_id: self.trace_id.map(|id| id.to_be_bytes().to_vec()).unwrap_or_default(),
        }
    }

    fn from_message(m: pb::Story) -> Result<Self, DecodeError> {
        const NAME: &str = "Story";
        Ok(Self {
            at: Timestamp(m.at),
            request_id: m.request_id,
            gateway: m.gateway,
            group: m.group.map(GroupId),
            registry: m.registry.map(RegistryId),
            repository: parsed(m.repository, NAME, "repository")?,
            reference: parsed(m.reference, NAME, "reference")?,
            operation: m.operation,
            principal: m.principal,
            account: m.account,
            client: m.client.parse().map_err(|_| DecodeError::field(NAME, "client"))?,
            status: m.status.try_into().map_err(|_| DecodeError::field(NAME, "status"))?,
            has_failed: m.has_failed,
            cause: Cause::from_name(&m.cause),
            summary: m.summary,
            steps: all(m.steps)?,
            trace_id: m.trace_id.try_into().ok().map(u128::from_be_bytes),
        })
    }
}

impl Record for StorySpace {
    type Message = pb::StorySpace;

    fn to_message(&self) -> pb::StorySpace {
        pb::StorySpace { bytes: self.bytes }
    }

    fn from_message(m: pb::StorySpace) -> Result<Self, DecodeError> {
        Ok(Self { bytes: m.bytes })
    }
}

impl Record for StoryQuery {
    type Message = pb::StoryQuery;

    fn to_message(&self) -> pb::StoryQuery {
        pb::StoryQuery {
            group: self.group.map(|id| id.0),
            account: self.account.clone(),
            client: self.client.map(|client| client.to_string()),
            cause: self.cause.map(|cause| cause.name().to_owned()),
            clues: self.clues.to_string(),
            last_failures_since: self.last_failures_since.map(|since| since.0),
            now: self.now.0,
            limit: self.limit as u64,
        }
    }

    fn from_message(m: pb::StoryQuery) -> Result<Self, DecodeError> {
        Ok(Self {
            group: m.group.map(GroupId),
            account: m.account,
            client: parsed(m.client, "StoryQuery", "client")?,
            cause: m.cause.as_deref().map(Cause::from_name),
            clues: Clues::of(&m.clues),
            last_failures_since: m.last_failures_since.map(Timestamp),
            now: Timestamp(m.now),
            limit: count(m.limit),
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
        pb::FoundStories {
            stories: self.stories.iter().map(Record::to_message).collect(),
            causes: self.causes.iter().map(cause).collect(),
        }
    }

    fn from_message(m: pb::FoundStories) -> Result<Self, DecodeError> {
        let cause = |m: pb::CauseCount| {
            (Cause::from_name(&m.cause), CauseCount { requests: m.requests, first_at: Timestamp(m.first_at) })
        };
        Ok(Self { stories: all(m.stories)?, causes: m.causes.into_iter().map(cause).collect() })
    }
}
