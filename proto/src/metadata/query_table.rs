//! Lists every query of the metadata with the type of its answer.

use super::query::{
    AllowancesQuery, CachedEntryQuery, ConfigurationQuery, ContentQuery, ContentView, DryRun, DryRunQuery, EntryCounts,
    EntryCountsQuery, EntryPage, EntryQuery, EntryUsageQuery, FactsCountQuery, FetchedFromQuery, ImagesQuery,
    ImagesView, MovedTagsQuery, NewNoticesQuery, NewestTagsQuery, Rejections, RejectionsQuery, RouteQuery,
    SignOutQuery, StoredTag, StoredTagsQuery, TagEntryQuery, TagView, TokenView, TokensQuery, UnknownObjectsQuery,
};
use crate::cache::entry::{CachedEntry, ObjectKey, Route, TagEntry, Usage};
use crate::cache::object::{ObjectsPage, ObjectsQuery, StorageQuery, StorageView};
use crate::cache::source::{RepositorySource, SourceQuery, SourcesPage, SourcesQuery};
use crate::configuration::Configuration;
use crate::image::tag_history::HISTORY_MAX;
use crate::pb::meta::v1::{query_response, read_request};
use crate::records::allowances::Allowances;
use crate::records::checks::{CheckListQuery, CheckQueue, CheckQueueQuery, ChecksPage, ChecksQuery};
use crate::records::facts::{FactsCount, FactsPage, FactsQuery, InUsePage, InUseQuery};
use crate::records::marks::{MarksQuery, MarksView};
use crate::records::notices::{ClientsPage, ClientsQuery, NoticeKeys, Outboxes, OutboxesQuery};
use crate::records::platforms::{PlatformPulls, PlatformsQuery};
use crate::records::pulls::MigrationQuery;
use crate::records::statistics::{PullersPage, PullersQuery, StatisticsPage, StatisticsQuery};
use crate::records::story::search::{FoundStories, StoryQuery};
use crate::wire::{DecodeError, WireField};

/// A read of the metadata. Run it with [`MetaStoreExt::query`](super::MetaStoreExt::query).
pub trait Query: Clone + Into<AnyQuery> + 'static {
    type Answer;

    /// Wraps the answer to this query, so that it can be sent.
    fn answer(&self, answer: Self::Answer) -> AnyAnswer;

    /// Unwraps an answer. Returns `None` if it belongs to another kind of query.
    fn extract(answer: AnyAnswer) -> Option<Self::Answer>;
}

/// Defines [`AnyQuery`] and [`AnyAnswer`] with their protobuf conversions, and implements [`Query`].
///
/// A row is `Case(QueryType) -> AnswerType,`, where `Case` names a field of both `ReadRequest` and `QueryResponse` in
/// `meta.proto`. The rows after the semicolon are queries whose answers are sent in the field of another query.
macro_rules! queries {
    (
        $($case:ident($query:ty) -> $answer:ty),*;
        $($other_case:ident($other_query:ty) -> $other_answer:ty as $shared_case:ident),*
    ) => {
        /// A [`Query`] of any type, as it is sent to a node.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum AnyQuery {
            $($case($query),)*
            $($other_case($other_query),)*
        }

        /// The answer to a [`Query`] of any type, as it is sent by a node.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum AnyAnswer {
            $($case($answer),)*
        }

        $(impl_query!($case($query) -> $answer as $case);)*
        $(impl_query!($other_case($other_query) -> $other_answer as $shared_case);)*
        impl_oneof!(AnyQuery => read_request::Query { $($case)* $($other_case)* });
        impl_oneof!(AnyAnswer => query_response::Response { $($case)* });
    };
}

macro_rules! impl_query {
    ($case:ident($query:ty) -> $answer:ty as $answer_case:ident) => {
        impl From<$query> for AnyQuery {
            fn from(query: $query) -> Self {
                Self::$case(query)
            }
        }

        impl Query for $query {
            type Answer = $answer;

            fn answer(&self, answer: $answer) -> AnyAnswer {
                AnyAnswer::$answer_case(answer)
            }

            fn extract(answer: AnyAnswer) -> Option<$answer> {
                match answer {
                    AnyAnswer::$answer_case(answer) => Some(answer),
                    _ => None,
                }
            }
        }
    };
}

/// Converts between an enum and a `oneof` whose cases have the same names.
macro_rules! impl_oneof {
    ($name:ident => $module:ident::$oneof:ident { $($case:ident)* }) => {
        impl WireField<$module::$oneof> for $name {
            fn to_wire(&self) -> $module::$oneof {
                match self {
                    $(Self::$case(value) => $module::$oneof::$case(value.to_wire()),)*
                }
            }

            fn from_wire(wire: $module::$oneof, message: &'static str, _: &'static str) -> Result<Self, DecodeError> {
                Ok(match wire {
                    $($module::$oneof::$case(value) => {
                        Self::$case(WireField::from_wire(value, message, stringify!($case))?)
                    })*
                })
            }
        }
    };
}

queries! {
    // The configuration and sign-in.
    Configuration(ConfigurationQuery) -> Configuration,
    DryRun(DryRunQuery) -> Box<DryRun>,
    Tokens(TokensQuery) -> Vec<TokenView>,
    IsSignedOut(SignOutQuery) -> bool,
    Allowances(AllowancesQuery) -> Allowances,

    // Cache entries.
    Source(SourceQuery) -> Option<RepositorySource>,
    Sources(SourcesQuery) -> SourcesPage,
    Route(RouteQuery) -> Option<Route>,
    TagEntry(TagEntryQuery) -> Option<TagEntry>,
    NewestTags(NewestTagsQuery) -> Vec<TagView>,
    MovedTags(MovedTagsQuery) -> Vec<TagView>,
    StoredTags(StoredTagsQuery) -> Vec<StoredTag>,
    FetchedFrom(FetchedFromQuery) -> bool,
    Rejections(RejectionsQuery) -> Rejections,
    Content(ContentQuery) -> ContentView,
    Images(ImagesQuery) -> ImagesView,
    Entry(CachedEntryQuery) -> Option<CachedEntry>,
    Entries(EntryQuery) -> EntryPage,
    EntryCounts(EntryCountsQuery) -> EntryCounts,
    Usage(EntryUsageQuery) -> Option<Usage>,

    // The object store.
    Storage(StorageQuery) -> StorageView,
    Objects(ObjectsQuery) -> ObjectsPage,
    UnknownObjects(UnknownObjectsQuery) -> Vec<ObjectKey>,

    // Records of pulls, and notices.
    Statistics(StatisticsQuery) -> StatisticsPage,
    Marks(MarksQuery) -> MarksView,
    Pullers(PullersQuery) -> PullersPage,
    Clients(ClientsQuery) -> ClientsPage,
    IsMigrated(MigrationQuery) -> bool,
    Stories(StoryQuery) -> FoundStories,
    Outboxes(OutboxesQuery) -> Outboxes,
    NewNotices(NewNoticesQuery) -> NoticeKeys,

    // Facts and checks.
    Facts(FactsQuery) -> FactsPage,
    FactsCount(FactsCountQuery) -> FactsCount,
    InUse(InUseQuery) -> InUsePage,
    Platforms(PlatformsQuery) -> PlatformPulls,
    CheckQueue(CheckQueueQuery) -> CheckQueue,
    Checks(ChecksQuery) -> ChecksPage;
    CheckList(CheckListQuery) -> ChecksPage as Checks
}

impl AnyQuery {
    /// Whether the query may read many rows, so that a node must not run it on an async thread.
    ///
    /// The match has no wildcard, so that a new query does not compile until it is classified.
    pub fn scans(&self) -> bool {
        match self {
            Self::IsSignedOut(_)
            | Self::IsMigrated(_)
            | Self::Source(_)
            | Self::Route(_)
            | Self::TagEntry(_)
            | Self::FetchedFrom(_)
            | Self::Rejections(_)
            | Self::Content(_)
            | Self::Entry(_)
            | Self::Usage(_)
            | Self::Platforms(_)
            | Self::FactsCount(_) => false,

            Self::Facts(query) => query.digests.len() > HISTORY_MAX,
            Self::Checks(query) => query.digests.len() > HISTORY_MAX,
            Self::CheckQueue(query) => query.limit > 1,
            Self::Outboxes(query) => query.webhook.is_none(),

            Self::Configuration(_)
            | Self::DryRun(_)
            | Self::Tokens(_)
            | Self::Allowances(_)
            | Self::Sources(_)
            | Self::NewestTags(_)
            | Self::MovedTags(_)
            | Self::StoredTags(_)
            | Self::Images(_)
            | Self::Entries(_)
            | Self::EntryCounts(_)
            | Self::Storage(_)
            | Self::Objects(_)
            | Self::UnknownObjects(_)
            | Self::Statistics(_)
            | Self::Marks(_)
            | Self::Pullers(_)
            | Self::Clients(_)
            | Self::Stories(_)
            | Self::NewNotices(_)
            | Self::InUse(_)
            | Self::CheckList(_) => true,
        }
    }
}
