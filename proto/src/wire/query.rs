//! Metadata queries and their responses: domain ↔ protobuf. Only sent, never stored.

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use crate::metadata::query::{
    Consistency, DryRun, DryRunQuery, FetchedFromQuery, ImagesQuery, MovedTagsQuery, NewestTagsQuery, Rejections,
    RejectionsQuery, SignOutQuery, StoredTag, StoredTagsQuery, TagEntryQuery, TokensQuery, UnknownObjectsQuery,
};
use crate::metadata::{AnyAnswer, AnyQuery};
use crate::pb::meta::v1 as pb;

/// A query, and how up to date its response must be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadRequest {
    pub query: AnyQuery,
    pub consistency: Consistency,
}

required_field!(AnyQuery => pb::read_request::Query);
required_field!(AnyAnswer => pb::query_response::Response);

field_by_field! {
    ReadRequest { query, consistency }
    TagEntryQuery { upstream, repository, tag }
    NewestTagsQuery { upstream, repository }
    MovedTagsQuery { upstream, repository, after, group }
    StoredTagsQuery { upstream, repository }
    StoredTag { tag, entry }
    FetchedFromQuery { upstream, repository }
    RejectionsQuery { upstream, repository }
    Rejections { password, repository }
    ImagesQuery { group, digests }
}

reshaped! {
    [DryRunQuery(proposals)] = DryRunQuery { proposals },
    [TokensQuery(group)] = TokenQuery { group },
    [SignOutQuery { owner, ends_at }] = SignOut { owner, ends_at },
    [UnknownObjectsQuery { region, objects }] = ObjectKeys { region, objects },
}

impl Record for AnyAnswer {
    type Message = pb::QueryResponse;

    fn to_message(&self) -> pb::QueryResponse {
        pb::QueryResponse { response: self.to_wire() }
    }

    fn from_message(m: pb::QueryResponse) -> Result<Self, DecodeError> {
        Self::from_wire(m.response, "QueryResponse", "response")
    }
}

impl Record for DryRun {
    type Message = pb::DryRun;

    fn to_message(&self) -> pb::DryRun {
        pb::DryRun { configuration: Some(self.configuration.to_message()), outcome: Some(self.outcome.to_message()) }
    }

    fn from_message(m: pb::DryRun) -> Result<Self, DecodeError> {
        let configuration = m.configuration.ok_or(DecodeError::field("DryRun", "configuration"))?;
        let outcome = m.outcome.ok_or(DecodeError::field("DryRun", "outcome"))?;
        Ok(Self { configuration: Record::from_message(configuration)?, outcome: Record::from_message(outcome)? })
    }
}
