//! Builds and parses the keys of the tables of statistics and of `TableId::Pullers`.

use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::day::Day;
use roadstead_proto::image::digest::{Algorithm, Digest};
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::records::statistics::{PullerKey, Series};

use super::keys::{Key, Parts, id_key};

/// Marks a key whose value is the number of statistics rows of a day, and not a statistic. The byte follows the day in
/// the key. Ordinary keys have a `Series` number there, which is never 255.
const ROW_COUNT: u8 = u8::MAX;

/// The number of days in a row of `TableId::StatisticsByWeek`.
pub const WEEK_DAYS: u32 = 7;

/// The day with which the keys of `TableId::StatisticsByWeek` begin for the week of `day`. Weeks are counted from
/// 1970-01-01.
pub fn week_start(day: Day) -> Day {
    day.before(day.0 % WEEK_DAYS)
}

/// Whether a key belongs to a series, as one of its rows or row counts.
pub fn is_key_of_series(key: &[u8], series: Series) -> bool {
    let after_day = key.get(size_of::<u64>()..).unwrap_or_default();
    after_day.strip_prefix(&[ROW_COUNT]).unwrap_or(after_day).first() == Some(&(series as u8))
}

/// The common key prefix of all rows of one kind of statistic (series) on one day.
pub fn series_prefix(day: Day, series: Series) -> Vec<u8> {
    [&id_key(day.0.into())[..], &[series as u8]].concat()
}

/// The key of a counter that holds the number of rows for one kind of statistic (series) on one day. It counts the rows
/// of `group`, or of all groups if that is `None`.
pub fn row_count_key(day: Day, series: Series, group: Option<GroupId>) -> Vec<u8> {
    let mut key = [&id_key(day.0.into())[..], &[ROW_COUNT, series as u8]].concat();
    if let Some(group) = group {
        key.extend(id_key(group.0));
    }
    key
}

/// The labels of a statistics row, which follow the [`series_prefix`] in its key. A label that the row does not have is
/// `None` or empty. The texts are borrowed from the key and not validated, because a query parses up to a million keys.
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
    /// The length in bytes of the group, registry and upstream with which the encoded labels begin.
    pub const IDS_LEN: usize = 3 * size_of::<u64>();

    /// The key that consists of `prefix` and these labels.
    pub fn key(&self, prefix: &[u8]) -> Vec<u8> {
        let ids = [self.group.map(|id| id.0), self.registry.map(|id| id.0), self.upstream.map(|id| id.0)];
        let ids = ids.map(|id| id_key(id.unwrap_or(0)));
        let texts = [self.repository, self.account, self.tag, self.rule].join("\0");
        [prefix, ids.as_flattened(), texts.as_bytes()].concat()
    }

    /// The beginning that these labels have in common with those that differ only in the tag and the rule.
    pub fn account_prefix(&self) -> Vec<u8> {
        let mut key = Labels { tag: "", rule: "", ..*self }.key(&[]);
        key.pop();
        key
    }

    /// Parses a key without its prefix.
    pub fn parse(key: &'a [u8]) -> Option<Self> {
        let (group, key) = key.split_first_chunk()?;
        let (registry, key) = key.split_first_chunk()?;
        let (upstream, key) = key.split_first_chunk()?;
        let mut texts = str::from_utf8(key).ok()?.splitn(4, '\0');

        let id = |bytes: &[u8; 8]| Some(u64::from_be_bytes(*bytes)).filter(|id| *id != 0);
        Some(Self {
            group: id(group).map(GroupId),
            registry: id(registry).map(RegistryId),
            upstream: id(upstream).map(UpstreamId),
            repository: texts.next()?,
            account: texts.next()?,
            tag: texts.next()?,
            rule: texts.next()?,
        })
    }
}

/// The common prefix of a group's rows for a repository in `TableId::Pullers`, or of those for one of its digests.
pub fn puller_prefix(group: GroupId, repository: &RepositoryName, digest: Option<&Digest>) -> Vec<u8> {
    let mut key = Key::default().id(group.0).text(repository.as_str());
    if let Some(digest) = digest {
        key = key.digest(digest);
    }
    key.0
}

/// The common prefix of a group's rows for those digests of a repository whose hash starts with the bytes `start`.
pub fn puller_hash_prefix(group: GroupId, repository: &RepositoryName, algorithm: Algorithm, start: &[u8]) -> Vec<u8> {
    Key::default().id(group.0).text(repository.as_str()).hash(algorithm, start).0
}

pub fn puller_key(puller: &PullerKey) -> Vec<u8> {
    let key = Key(puller_prefix(puller.group, &puller.repository, Some(&puller.digest)))
        .id(puller.upstream.map_or(0, |id| id.0))
        .text(&puller.account)
        .text(puller.tag.as_ref().map_or("", Tag::as_str));
    match &puller.rule {
        Some(rule) => key.text(rule).0,
        None => key.0,
    }
}

/// The labels in a [`puller_key`]. `None` for a [`puller_count_key`].
pub fn puller_of_key(key: &[u8]) -> Option<PullerKey> {
    let mut parts = Parts(key);
    Some(PullerKey {
        group: GroupId(parts.id().filter(|group| *group != 0)?),
        repository: parts.text()?,
        digest: parts.digest()?,
        upstream: Some(parts.id()?).filter(|id| *id != 0).map(UpstreamId),
        account: parts.text()?,
        tag: parts.text::<String>()?.parse().ok(),
        rule: parts.text(),
    })
}

/// The key of the number of a group's rows in `TableId::Pullers`. `None` stands for all.
pub fn puller_count_key(group: Option<GroupId>) -> Vec<u8> {
    Key::default().id(0).id(group.map_or(0, |id| id.0)).0
}
