//! The keys of the tables of statistics, pullers and announced events.

use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::day::Day;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::records::pulls::PullsKey;
use roadstead_proto::records::statistics::{PullerKey, Series};
use roadstead_proto::time::Timestamp;

use super::encoding::{AsKey, Key, stored_as, struct_key};
use super::parts::read_text;

/// Follows the day in a [`RowCountKey`]. A [`StatisticsKey`] has its series there, which is never 255.
const ROW_COUNT: u8 = u8::MAX;

/// The number of days in a row of weekly statistics.
pub const WEEK_DAYS: u32 = 7;

/// The day with which the keys of weekly statistics begin for the week of `day`. Weeks are counted from 1970-01-01.
pub fn week_start(day: Day) -> Day {
    day.before(day.0 % WEEK_DAYS)
}

stored_as!(Series: u8, |series| *series as u8, |byte| Self::try_from(i32::from(byte)).ok());

/// The key of a row of statistics: a day, a series and [`Labels`].
///
/// The labels stay encoded. A query reads up to a million keys, and borrows their texts with [`Self::labels_of`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatisticsKey {
    pub day: Day,
    pub series: Series,
    labels: Vec<u8>,
}

impl StatisticsKey {
    pub fn new(day: Day, series: Series, labels: Labels<'_>) -> Self {
        Self { day, series, labels: labels.encode() }
    }

    /// The labels in the stored form of a key. `None` if they are malformed.
    pub fn labels_of(key: &[u8]) -> Option<Labels<'_>> {
        const DAY_AND_SERIES: usize = size_of::<u64>() + 1;
        Labels::parse(key.get(DAY_AND_SERIES..)?)
    }
}

impl Key for StatisticsKey {
    /// The day and series, the three IDs, the repository and the account.
    type Parts = (Day, Series, Option<GroupId>, Option<RegistryId>, Option<UpstreamId>, String, String);

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self { day: Key::read(bytes)?, series: Key::read(bytes)?, labels: std::mem::take(bytes).to_vec() })
    }
}

impl AsKey<Self> for StatisticsKey {
    fn write(&self, bytes: &mut Vec<u8>) {
        self.day.write(bytes);
        self.series.write(bytes);
        bytes.extend_from_slice(&self.labels);
    }
}

/// The labels of a row of statistics. A label that the row does not have is `None` or empty.
///
/// The account comes before the tag, so that the rows of one account in one repository are adjacent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Labels<'a> {
    pub group: Option<GroupId>,
    pub registry: Option<RegistryId>,
    pub upstream: Option<UpstreamId>,
    pub repository: &'a str,
    pub account: &'a str,
    pub tag: &'a str,
    pub rule: &'a str,
}

impl<'a> Labels<'a> {
    /// The form that the labels have in a key. The rule comes last, and has no zero byte at its end.
    pub fn encode(&self) -> Vec<u8> {
        let Self { group, registry, upstream, repository, account, tag, rule } = *self;
        let texts_length = repository.len() + account.len() + tag.len() + rule.len();

        let mut bytes = Vec::with_capacity(3 * size_of::<u64>() + texts_length + 3);
        (group, registry, upstream, repository, account, tag).write(&mut bytes);
        bytes.extend_from_slice(rule.as_bytes());
        bytes
    }

    /// The inverse of [`Self::encode`].
    pub fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        let (group, registry, upstream) = Key::read(&mut bytes)?;
        let mut texts = str::from_utf8(bytes).ok()?.splitn(4, '\0');

        Some(Self {
            group,
            registry,
            upstream,
            repository: texts.next()?,
            account: texts.next()?,
            tag: texts.next()?,
            rule: texts.next()?,
        })
    }
}

/// The key of the number of rows that a series has on one day, or in one week.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowCountKey {
    pub day: Day,
    pub series: Series,
    /// `None` for the rows of all groups. The stored key then ends after the series.
    pub group: Option<GroupId>,
}

impl Key for RowCountKey {
    type Parts = ();

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let (day, ROW_COUNT, series) = Key::read(bytes)? else { return None };
        Some(Self { day, series, group: GroupId::read(bytes) })
    }
}

impl AsKey<Self> for RowCountKey {
    fn write(&self, bytes: &mut Vec<u8>) {
        (self.day, ROW_COUNT, self.series).write(bytes);
        if let Some(group) = self.group {
            group.write(bytes);
        }
    }
}

/// The bytes with which each [`RowCountKey`] of a day begins.
pub fn row_counts_of(day: Day) -> Vec<u8> {
    let mut bytes = Vec::new();
    (day, ROW_COUNT).write(&mut bytes);
    bytes
}

/// Whether a stored key belongs to a series, as a [`StatisticsKey`] or a [`RowCountKey`].
pub fn is_key_of_series(key: &[u8], series: Series) -> bool {
    let after_day = key.get(size_of::<u64>()..).unwrap_or_default();
    after_day.strip_prefix(&[ROW_COUNT]).unwrap_or(after_day).first() == Some(&(series as u8))
}

// No tag is empty.
stored_as!(Option<Tag>: String, |tag| tag.as_ref().map_or("", Tag::as_str), |text| Some(text.parse().ok()));
struct_key!(PullsKey {
    group: GroupId,
    repository: RepositoryName,
    digest: Digest,
    overflow_tag: Option<Tag>,
    account: String
});

/// A missing tag is stored as an empty text, whereas a missing rule is left out. A host shares the text of the tag, after
/// an `@`, which no tag contains.
impl Key for PullerKey {
    type Parts = (GroupId, RepositoryName, Digest);

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        // A key without a group is a `PullerCountKey`.
        let group = Option::<GroupId>::read(bytes).flatten()?;
        let (repository, digest, upstream, account) = Key::read(bytes)?;
        let mut tag_and_host = read_text(bytes)?.splitn(2, '@');
        Some(Self {
            group,
            repository,
            digest,
            upstream,
            account,
            tag: tag_and_host.next()?.parse().ok(),
            host: tag_and_host.next().map(str::to_owned),
            // The rule takes the rest of the key, even if its text should contain a zero byte.
            rule: String::read(&mut std::mem::take(bytes)),
        })
    }
}

impl AsKey<Self> for PullerKey {
    fn write(&self, bytes: &mut Vec<u8>) {
        let tag = self.tag.as_ref().map_or("", Tag::as_str);
        let tag_and_host = self.host.as_ref().map_or_else(|| tag.to_owned(), |host| format!("{tag}@{host}"));
        (self.group, &self.repository, &self.digest, self.upstream, &self.account, &tag_and_host).write(bytes);
        if let Some(rule) = &self.rule {
            rule.write(bytes);
        }
    }
}

/// The key of the number of records that a group has, or that all groups have if it is `None`. The stored key begins
/// with a zero, where a [`PullerKey`] has its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PullerCountKey(pub Option<GroupId>);

stored_as!(PullerCountKey: (u64, Option<GroupId>), |key| (0_u64, key.0), |(id, group)| (id == 0).then_some(Self(group)));

/// An event that a webhook has been told about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnnouncedKey {
    pub group: GroupId,
    pub webhook: String,
    /// When the webhook was created, so that a new webhook of the same name starts afresh.
    pub created_at: Timestamp,
    /// A hash of what identifies the event.
    pub event: u64,
}

struct_key!(AnnouncedKey { group: GroupId, webhook: String, created_at: Timestamp, event: u64 });
