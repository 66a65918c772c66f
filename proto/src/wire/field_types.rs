//! The protobuf form of each type that occurs as a field of a command or a record.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::codec::{DecodeError, Record};
use crate::cache::entry::{
    BlobLocation, CachedEntry, ContentAccess, ContentKind, EntryRef, ObjectKey, Route, TagEntry, Usage,
};
use crate::cache::lease::{GatewayId, LeaseKey, SessionId};
use crate::cache::object::{EvictionPosition, ProtectedImages, StoreUsage, StoredObject};
use crate::cache::source::{RepositorySource, SourceHost, SourceKey, SourceQuery};
use crate::configuration::cleanup_policy::{Cadence, CleanupSettings, KeepDays};
use crate::configuration::counterpart::CounterpartExceptions;
use crate::configuration::decision::DecisionKind;
use crate::configuration::gitlab_project_rules::ProjectRules;
use crate::configuration::identity_provider::{
    Claims, Jwks, ProviderKind, ProviderSettings, SignInRuleSettings, WebUrl,
};
use crate::configuration::prefix::Prefix;
use crate::configuration::registry::{
    GroupId, GroupPath, IdentityProviderId, LinkId, RegionId, RegistryId, SignInRuleId, SigningKeyId, TokenId,
    UpstreamId, WarmUp,
};
use crate::configuration::rule::{CheckName, Effect, GroupRules, ImagePattern, OwnedImages, Rules, TagPattern};
use crate::configuration::secret::SealedSecret;
use crate::configuration::team::TeamPattern;
use crate::configuration::team::Teams;
use crate::configuration::token::{Role, Token, TokenHash};
use crate::configuration::upstream::{
    AuthMethod, CredentialId, OnError, OnNotFound, RegistryBaseUrl, UpstreamSettings, UpstreamUrl,
};
use crate::day::Day;
use crate::epoch::{Epoch, FencingToken, Revision};
use crate::image::digest::{Algorithm, Digest};
use crate::image::full_name::FullName;
use crate::image::media_type::MediaType;
use crate::image::name::{Reference, RepositoryName, Tag};
use crate::image::namespace::Namespace;
use crate::image::pattern::Pattern;
use crate::image::tag_history::TagHistory;
use crate::metadata::fleet::Report;
use crate::metadata::query::{
    AllowancesQuery, CachedEntryQuery, ConfigurationQuery, Consistency, DryRun, EntryCountsQuery, EntryUsageQuery,
    FactsCountQuery, NewNoticesQuery, RouteQuery, StoredTag, TagView, TokenView,
};
use crate::metadata::row::EntryCount;
use crate::pb::meta::v1 as pb;
use crate::records::allowances::Allowance;
use crate::records::checks::{CheckClaim, CheckPriority, CheckRun, Severity};
use crate::records::facts::{DigestFacts, FactsKey, Pass};
use crate::records::marks::{GapCause, MarksQuery, RecordSet};
use crate::records::notices::{DeliveryState, NoticeKey};
use crate::records::pulls::MigrationQuery;
use crate::records::statistics::{Counts, Resolution, Series};
use crate::records::story::search_terms::SearchTerms;
use crate::records::story::{Cause, StepKind};
use crate::text::Note;
use crate::text::{Description, DisplayName};
use crate::time::{Timestamp, millis};

/// Converts a domain value to and from `Wire`, the type of its field in a generated protobuf message.
pub(crate) trait WireField<Wire>: Sized {
    fn to_wire(&self) -> Wire;

    /// Converts and validates a field. `message` and `field` are only used in the error.
    fn from_wire(wire: Wire, message: &'static str, field: &'static str) -> Result<Self, DecodeError>;
}

/// Implements [`WireField`] from a table. Each row has the form `RustType, … => WireType: encode, decode;`, where
/// `encode` and `decode` are closures. `decode` returns `None` for an invalid value.
macro_rules! wire_fields {
    ($($($domain:ty),+ => $wire:ty: $to:expr, $from:expr;)*) => {$($(
        impl WireField<$wire> for $domain {
            fn to_wire(&self) -> $wire {
                let convert: fn(&Self) -> $wire = $to;
                convert(self)
            }

            fn from_wire(wire: $wire, message: &'static str, field: &'static str) -> Result<Self, DecodeError> {
                let convert: fn($wire) -> Option<Self> = $from;
                convert(wire).ok_or(DecodeError::field(message, field))
            }
        }
    )+)*};
}

wire_fields! {
    bool, i64, u8, u32, u64, String => Self: Clone::clone, Some;
    u16 => u32: |number| (*number).into(), |number| number.try_into().ok();
    // A limit that is too large for `usize` is decoded as `usize::MAX`, which means no limit.
    usize => u64: |limit| *limit as u64, |limit| Some(Self::try_from(limit).unwrap_or(Self::MAX));
    Duration => u64: |duration| millis(*duration), |number| Some(Self::from_millis(number));
    Day => u32: |day| day.0, |number| Some(Self(number));
    Cadence, KeepDays => u32: |span| span.days().into(), |days| Self::new(days.into()).ok();
    SignInRuleId, Epoch, EvictionPosition, FencingToken, GroupId, IdentityProviderId, LinkId, RegistryId, Revision, SessionId,
    SigningKeyId, Timestamp, TokenId, UpstreamId => u64: |value| value.0, |number| Some(Self(number));
    Option<RegistryId> => u64: |id| id.map_or(0, |id| id.0), |id| Some((id != 0).then_some(RegistryId(id)));
    Option<UpstreamId> => u64: |id| id.map_or(0, |id| id.0), |id| Some((id != 0).then_some(UpstreamId(id)));
    Option<Timestamp> => u64: |at| at.map_or(0, |at| at.0), |at| Some((at != 0).then_some(Timestamp(at)));
    AuthMethod => i32: |method| (*method).into(), |number| number.try_into().ok();
    // A gateway must still be able to read a run that has a value from a newer version.
    CheckPriority, Severity => i32: |value| (*value).into(), |number| Some(Self::try_from(number).unwrap_or_default());
    // As usual in protobuf, an unknown value is read as the default.
    DeliveryState, GapCause, RecordSet, Resolution, Series
        => i32: |value| (*value).into(), |number| Some(Self::try_from(number).unwrap_or_default());
    // A kind from a newer version only affects how the steps of a pull are grouped.
    StepKind => i32: |kind| (*kind).into(), |number| Some(Self::try_from(number).unwrap_or_default());

    GatewayId => String: |id| id.0.clone(), |text| Some(Self(text));
    Arc<str> => String: ToString::to_string, |text| Some(text.into());
    FullName, RegistryBaseUrl => String: |text| text.as_str().to_owned(), |text| Some(Self::from_stored(text));
    Cause => String: |cause| cause.name().to_owned(), |name| Some(Self::from_name(&name));
    SearchTerms => String: ToString::to_string, |text| Some(Self::of(&text));
    Digest, IpAddr, Namespace, Note, Pass, Prefix, ProtectedImages, Reference
        => String: ToString::to_string, |text| text.parse().ok();
    CheckName, Description, DisplayName, GroupPath, ImagePattern, MediaType, Pattern, RegionId, RepositoryName, Tag, TagPattern,
    TeamPattern, UpstreamUrl, WebUrl => String: |text| text.as_str().to_owned(), |text| text.parse().ok();
    Jwks => Option<String>:
        |jwks| match jwks { Self::Discovery => None, Self::Url(url) => Some(url.to_wire()) },
        |url| url.map_or(Some(Self::Discovery), |url| valid(url).map(Self::Url));

    Digest => Vec<u8>: |digest| digest.hash().to_vec(), |hash| digest_of(&hash);
    CredentialId, TokenHash => Vec<u8>: |hash| hash.0.to_vec(), |bytes| bytes.try_into().ok().map(Self);
    [u8; 8], [u8; 12], [u8; 32] => Vec<u8>: |bytes| bytes.to_vec(), |bytes| bytes.try_into().ok();
    u128 => Vec<u8>: |id| id.to_be_bytes().to_vec(), |bytes| bytes.try_into().ok().map(Self::from_be_bytes);

    // Collections that are encoded as repeated protobuf fields.
    Claims => Vec<pb::Claim>: |claims| list(claims.as_slice()), |claims| Self::new(valid(claims)?).ok();
    ProjectRules => Vec<pb::ProjectRule>: |rules| list(rules.as_slice()), |rules| Self::new(valid(rules)?).ok();
    Rules => Vec<pb::Rule>: |rules| list(rules.as_slice()), |rules| Self::new(valid(rules)?).ok();
    GroupRules => Vec<pb::Rule>: |rules| rules.to_vec().to_wire(), |rules| Self::new(valid(rules)?).ok();
    Teams => Vec<pb::Team>: |teams| list(teams.as_slice()), |teams| valid(teams).map(|teams: Vec<_>| Self::default().with(&teams));
    OwnedImages => Vec<String>: |images| list(images.patterns()), |texts| Self::parse(&texts).ok();
    CounterpartExceptions => Vec<String>: Self::texts, |texts| Self::parse(&texts).ok();
    TagHistory => Vec<pb::SeenDigest>: |history| history.iter().map(Record::to_message).collect(),
        |history| history.into_iter().map(|seen| Record::from_message(seen).ok()).collect();
    BTreeSet<GroupId> => Vec<u64>: |groups| groups.iter().map(|group| group.0).collect(),
        |ids| Some(ids.into_iter().map(GroupId).collect());
    BTreeMap<GroupId, u64> => Vec<pb::GroupEntries>:
        |weights| weights.iter().map(|(group, weight)| pb::GroupEntries { group: group.0, weight: *weight }).collect(),
        |weights| Some(weights.into_iter().map(|m| (GroupId(m.group), m.weight)).collect());

    // The following protobuf messages have no matching Rust struct, and map to a tuple, a wrapper or another existing
    // type.
    Box<TagEntry> => Option<pb::TagEntry>: |row| Some(row.to_message()), |m| valid(m).map(Box::new);
    Option<Box<CheckRun>> => pb::ChecksPage:
        |run| pb::ChecksPage { runs: run.iter().map(|run| run.to_message()).collect() },
        |mut m| valid(m.runs.pop()).map(|run: Option<CheckRun>| run.map(Box::new));
    Option<Description> => pb::NewDescription: |new| pb::NewDescription { text: new.to_wire() }, |m| valid(m.text);
    Option<WarmUp> => pb::NewWarmUp: |new| pb::NewWarmUp { warm_up: new.to_wire() }, |m| valid(m.warm_up);
    ObjectKey => pb::Object:
        |key| pb::Object { digest: key.digest.to_wire(), token: key.token.0, size: 0 },
        |m| object_key(&m.digest, m.token);
    (Revision, ObjectKey) => pb::RetiredRef:
        |(revision, key)| pb::RetiredRef { revision: revision.0, digest: key.digest.to_wire(), token: key.token.0 },
        |m| Some((Revision(m.revision), object_key(&m.digest, m.token)?));
    (RegionId, BlobLocation) => pb::RemoteLocation:
        |(region, location)| pb::RemoteLocation { region: region.to_wire(), location: location.to_wire() },
        |m| Some((valid(m.region)?, valid(m.location)?));
    (UpstreamId, EntryCount) => pb::UpstreamEntries:
        |(upstream, count)| pb::UpstreamEntries { upstream: upstream.0, count: count.to_wire() },
        |m| Some((UpstreamId(m.upstream), valid(m.count)?));

    // Queries without arguments or with a single one, and answers that are a list or an optional value.
    AllowancesQuery, ConfigurationQuery, EntryCountsQuery, MarksQuery, MigrationQuery
        => pb::AllQuery: |_| pb::AllQuery {}, |_| Some(Self);
    CachedEntryQuery, EntryUsageQuery => pb::EntryRef: |query| query.0.to_wire(), |m| valid(m).map(Self);
    SourceQuery => pb::SourceKey: |query| query.0.to_wire(), |m| valid(m).map(Self);
    Option<RepositorySource> => pb::SourceView: |source| pb::SourceView { source: source.to_wire() }, |m| valid(m.source);
    RouteQuery => pb::TagQuery: |query| query.0.to_wire(), |m| valid(m).map(Self);
    NewNoticesQuery => pb::NoticeKeys: |query| query.0.to_wire(), |m| valid(m).map(Self);
    FactsCountQuery => u64: |query| query.0.to_wire(), |group| valid(group).map(Self);
    Box<DryRun> => pb::DryRun: |dry_run| dry_run.to_message(), |m| valid(m).map(Box::new);
    Option<CachedEntry> => pb::EntryView: |entry| pb::EntryView { entry: entry.to_wire() }, |m| valid(m.entry);
    Option<Route> => pb::RouteView: |route| pb::RouteView { route: route.to_wire() }, |m| valid(m.route);
    Option<TagEntry> => pb::TagEntryView: |entry| pb::TagEntryView { entry: entry.to_wire() }, |m| valid(m.entry);
    Option<Usage> => pb::UsageView: |usage| pb::UsageView { usage: usage.to_wire() }, |m| valid(m.usage);
    Vec<StoredTag> => pb::StoredTags: |tags| pb::StoredTags { tags: list(tags) }, |m| valid(m.tags);
    Vec<TagView> => pb::TagViews: |tags| pb::TagViews { tags: list(tags) }, |m| valid(m.tags);
    Vec<TokenView> => pb::TokensView: |tokens| pb::TokensView { tokens: list(tokens) }, |m| valid(m.tokens);
    Vec<ObjectKey> => pb::ObjectKeys:
        |objects| pb::ObjectKeys { region: String::new(), objects: list(objects) },
        |m| valid(m.objects);
}

/// Decodes a value that is nested in a field. The error is dropped, because the caller reports the whole field as
/// invalid.
fn valid<Wire, T: WireField<Wire>>(wire: Wire) -> Option<T> {
    T::from_wire(wire, "", "").ok()
}

fn list<Wire, T: WireField<Wire>>(values: &[T]) -> Vec<Wire> {
    values.iter().map(T::to_wire).collect()
}

fn digest_of(hash: &[u8]) -> Option<Digest> {
    let algorithm = if hash.len() == Algorithm::Sha512.hash_len() { Algorithm::Sha512 } else { Algorithm::Sha256 };
    Digest::from_hash(algorithm, hash)
}

fn object_key(hash: &[u8], token: u64) -> Option<ObjectKey> {
    Some(ObjectKey { digest: digest_of(hash)?, token: FencingToken(token) })
}

/// Implements [`WireField`] for enums without data. A row is `Name { Variant = ProtobufValue }`.
macro_rules! wire_enums {
    ($($name:ident { $($variant:ident = $value:ident),* })*) => {$(
        impl WireField<i32> for $name {
            fn to_wire(&self) -> i32 {
                match self {
                    $(Self::$variant => pb::$name::$value.into(),)*
                }
            }

            fn from_wire(wire: i32, message: &'static str, field: &'static str) -> Result<Self, DecodeError> {
                match pb::$name::try_from(wire) {
                    $(Ok(pb::$name::$value) => Ok(Self::$variant),)*
                    Err(_) => Err(DecodeError::field(message, field)),
                }
            }
        }
    )*};
}

wire_enums! {
    ContentKind { Blob = Blob, Manifest = Manifest }
    Effect {
        Allow = Allow, Deny = Deny, Warn = Warn, Replace = Replace, Pin = Pin, Cooldown = Cooldown, Require = Require
    }
    DecisionKind { Recalled = Recalled, Released = Released }
    OnError { Stop = Stop, Next = Next }
    OnNotFound { Stale = Stale, Gone = Gone }
    ProviderKind { Generic = Generic, GitLab = Gitlab, GitHub = Github, Kubernetes = Kubernetes }
    Role { Reader = Reader, Auditor = Auditor, GlobalAuditor = GlobalAuditor, Maintainer = Maintainer, Admin = Admin }
}

impl WireField<i32> for Consistency {
    fn to_wire(&self) -> i32 {
        match self {
            Self::Linearizable => pb::Consistency::Linearizable.into(),
            Self::Local => pb::Consistency::Local.into(),
        }
    }

    /// An unknown value is read as the strictest consistency.
    fn from_wire(wire: i32, _: &'static str, _: &'static str) -> Result<Self, DecodeError> {
        Ok(if wire == i32::from(pb::Consistency::Local) { Self::Local } else { Self::Linearizable })
    }
}

/// Implements [`WireField`] for optional values. `None` is encoded as an empty string or as empty bytes.
macro_rules! empty_if_absent {
    ($($domain:ty => $wire:ty),*) => {$(
        impl WireField<$wire> for Option<$domain> {
            fn to_wire(&self) -> $wire {
                self.as_ref().map(WireField::to_wire).unwrap_or_default()
            }

            fn from_wire(wire: $wire, message: &'static str, field: &'static str) -> Result<Self, DecodeError> {
                (!wire.is_empty()).then(|| WireField::from_wire(wire, message, field)).transpose()
            }
        }
    )*};
}

empty_if_absent! {
    Digest => Vec<u8>, FullName => String, Prefix => String, RepositoryName => String, String => String, Tag => String,
    TagPattern => String, u128 => Vec<u8>
}

/// Implements [`WireField`] for types that are nested in another message as a required field. Decoding fails if the
/// field is absent.
macro_rules! required_messages {
    ($($domain:ident),*) => {
        $(required_field!($domain => pb::$domain);)*
    };
}

required_messages! {
    Allowance, BlobLocation, CheckClaim, SignInRuleSettings, CleanupSettings, ContentAccess, Counts, DigestFacts,
    EntryCount, EntryRef, FactsKey, LeaseKey, NoticeKey, ProviderSettings, Reference, Report, Route, SealedSecret,
    RepositorySource, SourceHost, SourceKey, StoreUsage, StoredObject, TagEntry, Token, UpstreamSettings, Usage
}

impl<R: Record> WireField<R::Message> for R {
    fn to_wire(&self) -> R::Message {
        self.to_message()
    }

    fn from_wire(wire: R::Message, _: &'static str, _: &'static str) -> Result<Self, DecodeError> {
        Self::from_message(wire)
    }
}

impl<Wire, T: WireField<Wire>> WireField<Option<Wire>> for Option<T> {
    fn to_wire(&self) -> Option<Wire> {
        self.as_ref().map(T::to_wire)
    }

    fn from_wire(wire: Option<Wire>, message: &'static str, field: &'static str) -> Result<Self, DecodeError> {
        wire.map(|value| T::from_wire(value, message, field)).transpose()
    }
}

impl<Wire, T: WireField<Wire>> WireField<Vec<Wire>> for Vec<T> {
    fn to_wire(&self) -> Vec<Wire> {
        list(self)
    }

    fn from_wire(wire: Vec<Wire>, message: &'static str, field: &'static str) -> Result<Self, DecodeError> {
        wire.into_iter().map(|value| T::from_wire(value, message, field)).collect()
    }
}
