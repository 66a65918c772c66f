//! Metadata queries and their responses: domain ↔ protobuf. Only sent, never stored.

use std::time::Duration;

use super::codec::{DecodeError, Record};
use super::fields::{all, entry_from, entry_to, key_from, key_to, millis, optional, region, repository, required, tag};
use super::object;
use crate::cache::cleanup_preview::{Preview, PreviewQuery};
use crate::cache::entry::{BlobLocation, TagKey};
use crate::cache::lease::LeaseKey;
use crate::cache::object::{ObjectsPage, ObjectsQuery, StorageQuery, StorageView};
use crate::configuration::Configuration;
use crate::configuration::registry::{GroupId, RegistryId, UpstreamId};
use crate::epoch::{FencingToken, Revision};
use crate::metadata::query::{
    Consistency, ContentQuery, ContentView, EntryCounts, EntryPage, EntryQuery, Query, QueryResponse, TagView,
    UpstreamContent,
};
use crate::pb::meta::v1 as pb;
use crate::time::Timestamp;

/// A query, and how up to date its response must be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadRequest {
    pub query: Query,
    pub consistency: Consistency,
}

impl Record for ReadRequest {
    type Message = pb::ReadRequest;

    fn to_message(&self) -> pb::ReadRequest {
        use pb::read_request::Query as Pb;
        let query = match &self.query {
            Query::Configuration => Pb::Configuration(pb::AllQuery {}),
            Query::Tag(key) => Pb::Tag(key.to_message()),
            Query::TagEntry { upstream, repository, tag } => Pb::TagEntry(pb::TagEntryQuery {
                upstream: upstream.0,
                repository: repository.as_str().to_owned(),
                tag: tag.as_str().to_owned(),
            }),
            Query::FetchedFrom { upstream, repository } => Pb::FetchedFrom(pb::FetchedFromQuery {
                upstream: upstream.0,
                repository: repository.as_str().to_owned(),
            }),
            Query::IsSignedOut { owner, ends_at } => {
                Pb::IsSignedOut(pb::SignOut { owner: owner.clone(), ends_at: ends_at.0 })
            }
            Query::DigestTags(query) => Pb::DigestTags(query.to_message()),
            Query::Content(query) => Pb::Content(query.to_message()),
            Query::Usage(entry) => Pb::Usage(entry_to(entry)),
            Query::Entries(query) => Pb::Entries(query.to_message()),
            Query::Entry(entry) => Pb::Entry(entry_to(entry)),
            Query::EntryCounts => Pb::EntryCounts(pb::AllQuery {}),
            Query::Tokens(group) => Pb::Tokens(pb::TokenQuery { group: group.map(|group| group.0) }),
            Query::Stories(query) => Pb::Stories(query.to_message()),
            Query::Statistics(query) => Pb::Statistics(query.clone()),
            Query::Storage(query) => Pb::Storage(query.to_message()),
            Query::Objects(query) => Pb::Objects(query.to_message()),
            Query::UnknownObjects { region, objects } => Pb::UnknownObjects(object::keys_to(region.as_str(), objects)),
            Query::Preview(query) => Pb::Preview(query.to_message()),
        };
        let consistency = match self.consistency {
            Consistency::Linearizable => pb::Consistency::Linearizable,
            Consistency::Local => pb::Consistency::Local,
        };
        pb::ReadRequest { consistency: consistency.into(), query: Some(query) }
    }

    fn from_message(m: pb::ReadRequest) -> Result<Self, DecodeError> {
        use pb::read_request::Query as Pb;
        let query = match required(m.query, "ReadRequest", "query")? {
            Pb::Configuration(pb::AllQuery {}) => Query::Configuration,
            Pb::Tag(m) => Query::Tag(TagKey::from_message(m)?),
            Pb::TagEntry(m) => Query::TagEntry {
                upstream: UpstreamId(m.upstream),
                repository: repository(&m.repository, "TagEntryQuery")?,
                tag: tag(&m.tag, "TagEntryQuery")?,
            },
            Pb::FetchedFrom(m) => Query::FetchedFrom {
                upstream: UpstreamId(m.upstream),
                repository: repository(&m.repository, "FetchedFromQuery")?,
            },
            Pb::IsSignedOut(m) => Query::IsSignedOut { owner: m.owner, ends_at: Timestamp(m.ends_at) },
            Pb::DigestTags(m) => Query::DigestTags(Record::from_message(m)?),
            Pb::Content(m) => Query::Content(ContentQuery::from_message(m)?),
            Pb::Usage(m) => Query::Usage(entry_from(Some(m))?),
            Pb::Entries(m) => Query::Entries(EntryQuery::from_message(m)?),
            Pb::Entry(m) => Query::Entry(entry_from(Some(m))?),
            Pb::EntryCounts(pb::AllQuery {}) => Query::EntryCounts,
            Pb::Tokens(m) => Query::Tokens(m.group.map(GroupId)),
            Pb::Stories(m) => Query::Stories(Record::from_message(m)?),
            Pb::Statistics(m) => Query::Statistics(m),
            Pb::Storage(m) => Query::Storage(StorageQuery::from_message(m)?),
            Pb::Objects(m) => Query::Objects(ObjectsQuery::from_message(m)?),
            Pb::UnknownObjects(m) => {
                Query::UnknownObjects { region: region(&m.region, "ObjectKeys")?, objects: object::keys_from(&m)? }
            }
            Pb::Preview(m) => Query::Preview(PreviewQuery::from_message(m)?),
        };
        // An unknown value is read as the strictest consistency.
        let consistency = match pb::Consistency::try_from(m.consistency) {
            Ok(pb::Consistency::Local) => Consistency::Local,
            _ => Consistency::Linearizable,
        };
        Ok(Self { query, consistency })
    }
}

impl Record for QueryResponse {
    type Message = pb::QueryResponse;

    fn to_message(&self) -> pb::QueryResponse {
        use pb::query_response::Response as Pb;
        let response = match self {
            Self::Configuration(configuration) => Pb::Configuration(configuration.to_message()),
            Self::Tag(view) => Pb::Tag(view.to_message()),
            Self::TagEntry(entry) => Pb::TagEntry(pb::TagEntryView { entry: entry.as_ref().map(Record::to_message) }),
            Self::DigestTags(tags) => Pb::DigestTags(tags.to_message()),
            Self::FetchedFrom(fetched_from) => Pb::FetchedFrom(*fetched_from),
            Self::IsSignedOut(is_signed_out) => Pb::IsSignedOut(*is_signed_out),
            Self::Content(view) => Pb::Content(view.to_message()),
            Self::Usage(usage) => Pb::Usage(pb::UsageView { usage: usage.as_ref().map(Record::to_message) }),
            Self::Entries(page) => Pb::Entries(page.to_message()),
            Self::Entry(entry) => Pb::Entry(pb::EntryView { entry: entry.as_ref().map(Record::to_message) }),
            Self::EntryCounts(counts) => Pb::EntryCounts(counts.to_message()),
            Self::Tokens(tokens) => {
                Pb::Tokens(pb::TokensView { tokens: tokens.iter().map(Record::to_message).collect() })
            }
            Self::Stories(found) => Pb::Stories(found.to_message()),
            Self::Statistics(sums) => Pb::Statistics(sums.clone()),
            Self::Storage(view) => Pb::Storage(view.to_message()),
            Self::Objects(page) => Pb::Objects(page.to_message()),
            Self::UnknownObjects(objects) => Pb::UnknownObjects(object::keys_to("", objects)),
            Self::Preview(preview) => Pb::Preview(preview.to_message()),
        };
        pb::QueryResponse { response: Some(response) }
    }

    fn from_message(m: pb::QueryResponse) -> Result<Self, DecodeError> {
        use pb::query_response::Response as Pb;
        Ok(match required(m.response, "QueryResponse", "response")? {
            Pb::Configuration(m) => Self::Configuration(Configuration::from_message(m)?),
            Pb::Tag(m) => Self::Tag(TagView::from_message(m)?),
            Pb::TagEntry(m) => Self::TagEntry(optional(m.entry)?),
            Pb::IsSignedOut(is_signed_out) => Self::IsSignedOut(is_signed_out),
            Pb::DigestTags(m) => Self::DigestTags(Record::from_message(m)?),
            Pb::FetchedFrom(fetched_from) => Self::FetchedFrom(fetched_from),
            Pb::Content(m) => Self::Content(ContentView::from_message(m)?),
            Pb::Usage(m) => Self::Usage(optional(m.usage)?),
            Pb::Entries(m) => Self::Entries(EntryPage::from_message(m)?),
            Pb::Entry(m) => Self::Entry(optional(m.entry)?),
            Pb::EntryCounts(m) => Self::EntryCounts(EntryCounts::from_message(m)?),
            Pb::Tokens(m) => Self::Tokens(all(m.tokens)?),
            Pb::Stories(m) => Self::Stories(Record::from_message(m)?),
            Pb::Statistics(m) => Self::Statistics(m),
            Pb::Storage(m) => Self::Storage(StorageView::from_message(m)?),
            Pb::Objects(m) => Self::Objects(ObjectsPage::from_message(m)?),
            Pb::UnknownObjects(m) => Self::UnknownObjects(object::keys_from(&m)?),
            Pb::Preview(m) => Self::Preview(Preview::from_message(m)?),
        })
    }
}

impl Record for TagKey {
    type Message = pb::TagQuery;

    fn to_message(&self) -> pb::TagQuery {
        pb::TagQuery {
            registry: self.registry.0,
            repository: self.repository.as_str().to_owned(),
            tag: self.tag.as_str().to_owned(),
        }
    }

    fn from_message(m: pb::TagQuery) -> Result<Self, DecodeError> {
        const NAME: &str = "TagQuery";
        Ok(Self {
            registry: RegistryId(m.registry),
            repository: repository(&m.repository, NAME)?,
            tag: tag(&m.tag, NAME)?,
        })
    }
}

impl Record for ContentView {
    type Message = pb::ContentView;

    fn to_message(&self) -> pb::ContentView {
        let elsewhere = self.elsewhere.iter().map(|(region, location)| pb::RemoteLocation {
            region: region.as_str().to_owned(),
            location: Some(location.to_message()),
        });
        pb::ContentView {
            revision: self.revision.0,
            location: self.location.as_ref().map(Record::to_message),
            upstreams: self.upstreams.iter().map(Record::to_message).collect(),
            elsewhere: elsewhere.collect(),
        }
    }

    fn from_message(m: pb::ContentView) -> Result<Self, DecodeError> {
        const REMOTE: &str = "RemoteLocation";
        let remote = |m: pb::RemoteLocation| {
            let location = BlobLocation::from_message(required(m.location, REMOTE, "location")?)?;
            Ok((region(&m.region, REMOTE)?, location))
        };
        Ok(Self {
            revision: Revision(m.revision),
            location: optional::<BlobLocation>(m.location)?,
            upstreams: all::<UpstreamContent>(m.upstreams)?,
            elsewhere: m.elsewhere.into_iter().map(remote).collect::<Result<_, DecodeError>>()?,
        })
    }
}

/// A request to wait for the end of a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwaitRelease {
    pub key: LeaseKey,
    /// The fencing token of the lease.
    pub token: FencingToken,
    /// The longest time to wait.
    pub patience: Duration,
}

impl Record for AwaitRelease {
    type Message = pb::AwaitReleaseRequest;

    fn to_message(&self) -> pb::AwaitReleaseRequest {
        pb::AwaitReleaseRequest { key: Some(key_to(&self.key)), token: self.token.0, timeout_ms: millis(self.patience) }
    }

    fn from_message(m: pb::AwaitReleaseRequest) -> Result<Self, DecodeError> {
        Ok(Self { key: key_from(m.key)?, token: FencingToken(m.token), patience: Duration::from_millis(m.timeout_ms) })
    }
}
