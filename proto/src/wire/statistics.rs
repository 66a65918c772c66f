//! Protobuf conversions for the statistics, and for the records of who has pulled which digest.

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use crate::configuration::registry::GroupId;
use crate::pb::meta::v1 as pb;
use crate::records::pulls::{AccountPulls, PullVariant};
use crate::records::statistics::{
    Counts, LostGateway, PullerCount, PullerKey, PullerRow, PullersPage, PullersQuery, RecalledImage, Series,
    StatisticsPage, StatisticsQuery, StatisticsRow, WeekCounts,
};

field_by_field! {
    Counts {
        pulls, hits, failed_pulls, refused_pulls, served_bytes, downloaded_bytes, download_micros, upstream_requests,
        upstream_faults, paused_requests, response_micros, manifest_downloads, lookups, client_downloads,
        first_pulled_at, last_pulled_at
    }
    WeekCounts { days }
    StatisticsRow {
        start, series, group, registry, upstream, repository, tag, account, rule, digest in reported_digest, host,
        counts, is_withdrawn
    }
    StatisticsQuery {
        from, to, series, resolution, group, registry, upstreams, image, repository, by_group, by_registry, by_upstream,
        by_image, by_account, most_pulled_first, offset, limit, slice
    }
    StatisticsPage { rows, is_cut, has_next, next_slice }

    PullerCount { rows, dropped_at }
    PullersQuery { group, digests, repositories, team, from, to, recalled_too, hash_prefix, tag, finding, now, after, limit }
    PullersPage { rows, refusals, recalled, matching_digests, is_cut, dropped_at, is_migrating, scans, next }
    AccountPulls { variants }
    PullVariant { upstream, host, tag, rule, platform, counts }
    RecalledImage { group, digest }
    LostGateway { gateway, region, at, is_accounted_for, is_from_before_restore }
}

/// Converts the digest of a reported row. Any text that is not a digest reports a loss, and is not an error.
mod reported_digest {
    use super::DecodeError;
    use crate::image::digest::Digest;

    pub(super) fn to_wire(digest: &Option<Digest>) -> String {
        digest.as_ref().map(Digest::to_string).unwrap_or_default()
    }

    pub(super) fn from_wire(text: String, _: &str, _: &str) -> Result<Option<Digest>, DecodeError> {
        Ok(text.parse().ok())
    }
}

impl WireField<pb::RecordStatistics> for Vec<StatisticsRow> {
    fn to_wire(&self) -> pb::RecordStatistics {
        pb::RecordStatistics { rows: self.iter().map(Record::to_message).collect() }
    }

    /// Leaves out the rows of series that this version does not know, so that they are not counted in another one.
    fn from_wire(wire: pb::RecordStatistics, _: &'static str, _: &'static str) -> Result<Self, DecodeError> {
        let known = wire.rows.into_iter().filter(|row| Series::try_from(row.series).is_ok());
        known.map(StatisticsRow::from_message).collect()
    }
}

/// A row of the series of digests is sent as a general row. Its upstream is always present, and zero if it has none.
impl Record for PullerRow {
    type Message = pb::StatisticsRow;

    fn to_message(&self) -> pb::StatisticsRow {
        let PullerKey { group, repository, digest, upstream, host, account, tag, rule } = &self.key;
        pb::StatisticsRow {
            group: Some(group.to_wire()),
            repository: repository.to_wire(),
            digest: digest.to_wire(),
            upstream: Some(upstream.to_wire()),
            host: host.to_wire(),
            account: account.to_wire(),
            tag: tag.to_wire(),
            rule: rule.to_wire(),
            counts: self.counts.to_wire(),
            ..pb::StatisticsRow::default()
        }
    }

    fn from_message(m: pb::StatisticsRow) -> Result<Self, DecodeError> {
        const NAME: &str = "StatisticsRow";
        let key = PullerKey {
            group: GroupId(m.group()),
            upstream: WireField::from_wire(m.upstream(), NAME, "upstream")?,
            repository: WireField::from_wire(m.repository, NAME, "repository")?,
            digest: WireField::from_wire(m.digest, NAME, "digest")?,
            host: WireField::from_wire(m.host, NAME, "host")?,
            account: m.account,
            tag: WireField::from_wire(m.tag, NAME, "tag")?,
            rule: WireField::from_wire(m.rule, NAME, "rule")?,
        };
        Ok(Self { key, counts: WireField::from_wire(m.counts, NAME, "counts")? })
    }
}
