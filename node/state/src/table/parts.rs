//! The stored form of the numbers, texts and digests that keys consist of.

use std::cmp::Reverse;

use roadstead_proto::cache::lease::SessionId;
use roadstead_proto::cache::object::EvictionPosition;
use roadstead_proto::configuration::registry::{
    GroupId, IdentityProviderId, LinkId, RegionId, RegistryId, SignInRuleId, SigningKeyId, TokenId, UpstreamId,
};
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::configuration::upstream::RegistryBaseUrl;
use roadstead_proto::day::Day;
use roadstead_proto::epoch::{Epoch, FencingToken, Revision};
use roadstead_proto::image::digest::{Algorithm, Digest};
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::time::Timestamp;

use super::encoding::{AsKey, Key, stored_as};

impl<const N: usize> Key for [u8; N] {
    type Parts = ();

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        bytes.split_off(..N)?.try_into().ok()
    }
}

impl<const N: usize> AsKey<Self> for [u8; N] {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(self);
    }
}

// The key of a table that has a single row.
stored_as!((): [u8; 0], |_| [0_u8; 0], |_| Some(()));
stored_as!(u8: [u8; 1], |byte| [*byte], |[byte]| Some(byte));
stored_as!(bool: u8, |flag| u8::from(*flag), |byte| Some(byte != 0));
// Big-endian numbers sort like their bytes.
stored_as!(u64: [u8; 8], |number| number.to_be_bytes(), |bytes| Some(u64::from_be_bytes(bytes)));
stored_as!(Day: u64, |day| u64::from(day.0), |number| number.try_into().ok().map(Day));
stored_as!(Reverse<Timestamp>: u64, |Reverse(at)| u64::MAX - at.0, |number| Some(Reverse(Timestamp(u64::MAX - number))));

macro_rules! numbers {
    ($($name:ident),+) => {
        $(stored_as!($name: u64, |key| key.0, |number| Some($name(number)));)+
    };
}

numbers!(GroupId, RegistryId, UpstreamId, LinkId, TokenId, SigningKeyId, IdentityProviderId, SignInRuleId, SessionId);
numbers!(Timestamp, Revision, Epoch, FencingToken, EvictionPosition);

/// IDs begin at 1, so zero stands for `None`.
macro_rules! optional_ids {
    ($($name:ident),+) => {
        $(stored_as!(Option<$name>: u64, |id| id.map_or(0, |id| id.0), |id| Some((id != 0).then_some($name(id))));)+
    };
}

optional_ids!(GroupId, RegistryId, UpstreamId);

/// A text ends with a zero byte, so that the prefix `a` does not select the rows of `ab`. A text that contains a zero
/// byte can be looked up, but its key cannot be decoded.
impl AsKey<String> for str {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(self.as_bytes());
        bytes.push(0);
    }
}

/// Takes a text and its zero byte from the front of `bytes`.
pub(super) fn read_text<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let length = memchr::memchr(0, bytes)?;
    let terminated = bytes.split_off(..=length)?;
    str::from_utf8(&terminated[..length]).ok()
}

macro_rules! texts {
    ($($name:ident),+) => {$(
        impl Key for $name {
            type Parts = ();

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                read_text(bytes)?.parse().ok()
            }
        }

        impl AsKey<Self> for $name {
            fn write(&self, bytes: &mut Vec<u8>) {
                self.as_str().write(bytes);
            }
        }
    )+};
}

texts!(String, RepositoryName, Tag, RegionId, CheckName);
stored_as!(FullName: String, |name| name.as_str(), |text| Some(Self::from_stored(text)));
stored_as!(RegistryBaseUrl: String, |url| url.as_str(), |text| Some(Self::from_stored(text)));

/// A text without a zero byte at its end, which can only be the last part of a key. Callers pass `Unterminated(&str)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unterminated<T = String>(pub T);

impl Key for Unterminated {
    type Parts = ();

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let text = str::from_utf8(std::mem::take(bytes)).ok()?;
        Some(Self(text.to_owned()))
    }
}

impl<T: AsRef<str>> AsKey<Unterminated> for Unterminated<T> {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(self.0.as_ref().as_bytes());
    }
}

/// Makes an enum a key of one byte.
macro_rules! byte_key {
    ($name:ident { $($variant:ident = $byte:literal),+ $(,)? }) => {
        impl Key for $name {
            type Parts = ();

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                match u8::read(bytes)? {
                    $($byte => Some(Self::$variant),)+
                    _ => None,
                }
            }
        }

        impl AsKey<Self> for $name {
            fn write(&self, bytes: &mut Vec<u8>) {
                bytes.push(match self {
                    $(Self::$variant => $byte,)+
                });
            }
        }
    };
}
pub(crate) use byte_key;

byte_key!(Algorithm { Sha256 = 1, Sha512 = 2 });

impl Key for Digest {
    type Parts = ();

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let algorithm = Algorithm::read(bytes)?;
        Self::from_hash(algorithm, bytes.split_off(..algorithm.hash_len())?)
    }
}

impl AsKey<Self> for Digest {
    fn write(&self, bytes: &mut Vec<u8>) {
        self.algorithm().write(bytes);
        bytes.extend_from_slice(self.hash());
    }
}
