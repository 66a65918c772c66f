//! Stories: domain ↔ protobuf.

use std::time::Duration;

use super::codec::{DecodeError, Record};
use super::fields::{all, millis};
use crate::pb::meta::v1 as pb;
use crate::records::story::search::{CauseCount, FoundStories};
use crate::records::story::{Cause, Step};
use crate::time::Timestamp;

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
