//! The protobuf form of each type that occurs as a field of a command or a record.

use std::net::IpAddr;
use std::time::Duration;

use super::codec::{DecodeError, Record};
use super::fields;
use super::object;
use crate::cache::entry::{ContentKind, EntryRef, ObjectKey};
use crate::cache::lease::{GatewayId, LeaseKey, SessionId};
use crate::cache::object::{EvictionPosition, ProtectedImages, StoreUsage};
use crate::cache::tag_history::TagHistory;
use crate::configuration::cleanup_policy::CleanupSettings;
use crate::configuration::identity_provider::{ClaimRuleSettings, ProviderSettings};
use crate::configuration::prefix::Prefix;
use crate::configuration::registry::{
    ClaimRuleId, GroupId, GroupPath, IdentityProviderId, LinkId, RegionId, RegistryId, SigningKeyId, TokenId,
    UpstreamId,
};
use crate::configuration::rule::{ImagePattern, Note, TagPattern, TeamPattern};
use crate::configuration::secret::SealedSecret;
use crate::configuration::token::{Role, Token, TokenHash};
use crate::configuration::upstream::{CredentialId, UpstreamSettings};
use crate::day::Day;
use crate::epoch::{Epoch, FencingToken, Revision};
use crate::image::digest::Digest;
use crate::image::media_type::MediaType;
use crate::image::name::{Reference, RepositoryName, Tag};
use crate::pb::meta::v1 as pb;
use crate::records::story::Cause;
use crate::records::story::search_terms::SearchTerms;
use crate::text::DisplayName;
use crate::time::Timestamp;

/// A value that is a `Wire` in a generated message.
pub(crate) trait WireField<Wire>: Sized {
    fn to_wire(&self) -> Wire;

    /// The names of the message and the field are for errors.
    fn from_wire(wire: Wire, message: &'static str, field: &'static str) -> Result<Self, DecodeError>;
}

/// Implements [`WireField`]. A row is `domain types => wire type: to_wire, from_wire;`. `from_wire` returns `None` for an invalid value.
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
    bool, u8, u32, u64, String => Self: Clone::clone, Some;
    u16 => u32: |number| (*number).into(), |number| number.try_into().ok();
    usize => u64: |limit| *limit as u64, |limit| Some(fields::count(limit));
    Duration => u64: Duration::as_secs, |seconds| Some(Duration::from_secs(seconds));
    Day => u32: |day| day.0, |number| Some(Self(number));
    ClaimRuleId, Epoch, EvictionPosition, FencingToken, GroupId, IdentityProviderId, LinkId, RegistryId, Revision, SessionId,
    SigningKeyId, Timestamp, TokenId, UpstreamId => u64: |value| value.0, |number| Some(Self(number));
    ContentKind => i32: |kind| fields::kind_to(*kind), |kind| fields::kind_from(kind, "").ok();
    Role => i32: |role| fields::role_to(*role), |role| fields::role_from(role, "").ok();

    GatewayId => String: |id| id.0.clone(), |text| Some(Self(text));
    Cause => String: |cause| cause.name().to_owned(), |name| Some(Self::from_name(&name));
    SearchTerms => String: ToString::to_string, |text| Some(Self::of(&text));
    IpAddr, Note, Prefix, ProtectedImages, Reference => String: ToString::to_string, |text| text.parse().ok();
    DisplayName, GroupPath, ImagePattern, MediaType, RegionId, RepositoryName, Tag, TagPattern, TeamPattern
        => String: |text| text.as_str().to_owned(), |text| text.parse().ok();

    Digest => Vec<u8>: |digest| digest.hash().to_vec(), |hash| fields::digest(&hash, "").ok();
    CredentialId, TokenHash => Vec<u8>: |hash| hash.0.to_vec(), |bytes| bytes.try_into().ok().map(Self);
    [u8; 20], [u8; 32] => Vec<u8>: |bytes| bytes.to_vec(), |bytes| bytes.try_into().ok();
    u128 => Vec<u8>: |id| id.to_be_bytes().to_vec(), |bytes| bytes.try_into().ok().map(Self::from_be_bytes);

    EntryRef => Option<pb::EntryRef>: |entry| Some(fields::entry_to(entry)), |entry| fields::entry_from(entry).ok();
    LeaseKey => Option<pb::LeaseKey>: |key| Some(fields::key_to(key)), |key| fields::key_from(key).ok();
    (Revision, ObjectKey) => pb::RetiredRef: object::retired_ref_to, |m| object::retired_ref_from(&m).ok();
    TagHistory => Vec<pb::SeenDigest>: |history| history.iter().map(Record::to_message).collect(),
        |history| history.into_iter().map(|seen| Record::from_message(seen).ok()).collect();
}

/// Implements [`WireField`] for optional values whose absence is an empty text or no bytes.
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

empty_if_absent!(Digest => Vec<u8>, [u8; 20] => Vec<u8>, u128 => Vec<u8>);

/// Implements [`WireField`] for messages that must be present. In protobuf, every field that is a message may be absent.
macro_rules! required_messages {
    ($($domain:ident),*) => {$(
        impl WireField<Option<pb::$domain>> for $domain {
            fn to_wire(&self) -> Option<pb::$domain> {
                Some(self.to_message())
            }

            fn from_wire(wire: Option<pb::$domain>, message: &'static str, field: &'static str) -> Result<Self, DecodeError> {
                Self::from_message(fields::required(wire, message, field)?)
            }
        }
    )*};
}

required_messages!(
    ClaimRuleSettings,
    CleanupSettings,
    ProviderSettings,
    SealedSecret,
    StoreUsage,
    Token,
    UpstreamSettings
);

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
        self.iter().map(T::to_wire).collect()
    }

    fn from_wire(wire: Vec<Wire>, message: &'static str, field: &'static str) -> Result<Self, DecodeError> {
        wire.into_iter().map(|value| T::from_wire(value, message, field)).collect()
    }
}
