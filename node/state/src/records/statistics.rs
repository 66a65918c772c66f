//! Stores the usage counts that gateways report.
//!
//! Each statistics table has one row for each day and set of labels, such as repository and tag. In
//! [`STATISTICS_BY_HALF_HOUR`], that row contains all 48 half hours of the day, so that a query reads fewer rows.
//!
//! The daily rows of images tell which account has pulled which image. There are many of them, so they are kept only
//! briefly. The same counts are therefore rolled up into [`STATISTICS_BY_WEEK`] twice: by image without the account,
//! and by account without the image. Doing that at once, and not when the daily rows expire, lets most reports read the
//! small sums for recent days too.
//!
//! Clients choose some labels, so the number of rows is limited. Those of images count towards the [`bound`] of their
//! group. Each other kind of statistic (series) has a limit for each day, of which a group (tenant) may take a row only
//! while it has fewer than remain free. One group can therefore take at most half of those.

use std::collections::{BTreeMap, BTreeSet};

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::day::Day;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::records::statistics::{Counts, HalfHour, HalfHourCounts, RowCount, Series, StatisticsRow};

use super::bound::{self, Importance};
use crate::rows::{InvalidKey, RawRow, Rows, RowsError};
use crate::table::{
    self, DAY_ROW_COUNTS, HALF_HOUR_ROW_COUNTS, Key as _, Labels, REGISTRIES, RowCountKey, STATISTICS_BY_DAY,
    STATISTICS_BY_HALF_HOUR, STATISTICS_BY_WEEK, StatisticsKey, Table, TableId, WEEK_ROW_COUNTS,
};
use crate::{ApplyError, Context, read};

/// In releases 0.1 and 0.2, the rows of images of one day or week had this limit, which all groups shared.
const LEGACY_IMAGE_ROWS_MAX: u64 = 250_000;

/// [`Counts::add`] or [`Counts::subtract`].
type Combine = fn(&mut Counts, Counts);

/// Adds the counts that a gateway has reported to the statistics. Ignores counts of deleted virtual registries.
pub(crate) fn record(context: &mut Context<'_>, rows: &[StatisticsRow]) -> Result<Outcome, ApplyError> {
    let now = context.counters.now;
    let mut with_new_clients = BTreeSet::new();
    for row in rows {
        let Some(id) = row.registry else { continue };
        let Some(registry) = REGISTRIES.get(context.rows, id)? else { continue };
        let series = row.series;
        if series == Series::Digests {
            super::pullers::record(context, registry.group, row, &mut with_new_clients)?;
            continue;
        }

        let mut half_hour = HalfHour::of(row.start);
        let mut counts = row.counts;
        // Counts may be dated tomorrow, because a gateway's clock may be slightly ahead. Counts with an even later date
        // are recorded at the current time. Otherwise they would be kept for longer than the retention time.
        if half_hour.day() > Day::of(now).after(1) {
            half_hour = HalfHour::of(now);
            counts.last_pulled_at = counts.last_pulled_at.map(|at| at.min(now));
        }

        let labels = Labels {
            group: Some(registry.group),
            registry: Some(registry.id),
            // The key stores both "no upstream" and the ID 0 as zero, so they must compare as equal.
            upstream: row.upstream.filter(|id| id.0 != 0),
            repository: row.repository.as_ref().map_or("", RepositoryName::as_str),
            account: row.account.as_deref().unwrap_or_default(),
            tag: row.tag.as_ref().map_or("", Tag::as_str),
            rule: row.rule.as_deref().unwrap_or_default(),
        };
        let combine: Combine = if row.is_withdrawn { Counts::subtract } else { Counts::add };
        let key = key_within_limit(context, Partition::of_day(half_hour.day(), series), labels)?;
        if series == Series::Images && counts.distinct_pulls() > 0 {
            counts = count_pulls(context, half_hour, labels, &key, counts, combine)?;
        }
        if series == Series::Images {
            roll_up(context, half_hour.day(), labels, counts, combine)?;
        }
        if series.has_days() {
            add_to_day(context, &key, counts, combine)?;
        }
        if series.has_half_hours() {
            add_to_half_hour(context, &key, half_hour, counts, combine)?;
        }
    }

    for (group, name) in with_new_clients {
        context.changed(Changed::Image { group, name });
    }
    Ok(Outcome::Done)
}

/// Selects one of the three tables of statistics. They have the same keys, and differ in what a row holds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    HalfHours,
    Day,
    Week,
}

/// The rows of one series for one day or week. They are adjacent in their table, and are counted together.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Partition {
    pub(crate) layout: Layout,
    pub(crate) first_day: Day,
    pub(crate) series: Series,
}

impl Partition {
    /// A series that is stored both by day and by half hour is counted in the table of days.
    pub(crate) fn of_day(day: Day, series: Series) -> Self {
        let layout = if series.has_days() { Layout::Day } else { Layout::HalfHours };
        Self { layout, first_day: day, series }
    }

    pub(crate) fn of_half_hours(day: Day, series: Series) -> Self {
        Self { layout: Layout::HalfHours, first_day: day, series }
    }

    /// The sums by image, without accounts, of the week that includes `day`.
    pub(crate) fn images_of_week(day: Day) -> Self {
        Self { layout: Layout::Week, first_day: table::week_start(day), series: Series::Images }
    }

    /// The sums by account and upstream, without images, of the week that includes `day`.
    pub(crate) fn accounts_of_week(day: Day) -> Self {
        Self { series: Series::Accounts, ..Self::images_of_week(day) }
    }

    fn key(self, labels: Labels<'_>) -> StatisticsKey {
        StatisticsKey::new(self.first_day, self.series, labels)
    }

    /// The counts of the partition's rows, which are stored in the same table as those rows.
    fn row_counts(self) -> Table<RowCountKey, RowCount> {
        match self.layout {
            Layout::HalfHours => HALF_HOUR_ROW_COUNTS,
            Layout::Day => DAY_ROW_COUNTS,
            Layout::Week => WEEK_ROW_COUNTS,
        }
    }

    pub(crate) fn table(self) -> TableId {
        self.row_counts().id()
    }

    fn contains(self, rows: &dyn Rows, key: &StatisticsKey) -> Result<bool, RowsError> {
        match self.layout {
            Layout::HalfHours => STATISTICS_BY_HALF_HOUR.contains(rows, key),
            Layout::Day => STATISTICS_BY_DAY.contains(rows, key),
            Layout::Week => STATISTICS_BY_WEEK.contains(rows, key),
        }
    }

    /// Whether the rows count towards the [`bound`] of their group, instead of a limit of the partition.
    fn holds_records(self) -> bool {
        self.series == Series::Images || self.layout == Layout::Week
    }

    /// The rows that a group has added, or that all groups have if `group` is `None`.
    pub(crate) fn row_count(self, rows: &dyn Rows, group: Option<GroupId>) -> Result<u64, RowsError> {
        let count = self.row_counts().get(rows, self.row_count_key(group))?;
        Ok(count.unwrap_or_default().rows)
    }

    fn row_count_key(self, group: Option<GroupId>) -> RowCountKey {
        RowCountKey { day: self.first_day, series: self.series, group }
    }
}

/// Turns the lookups and downloads that a gateway has reported into pulls, and adds those to the totals. Returns the
/// counts for the image's own row, which has the key `image_key`.
///
/// The lookup and the download of one pull may be reported by different gateways, in either order. The account's row
/// without a tag sums up both for the day, so that only the first of the two adds a pull.
fn count_pulls(
    context: &mut Context<'_>,
    at: HalfHour,
    labels: Labels<'_>,
    image_key: &StatisticsKey,
    reported: Counts,
    combine: Combine,
) -> Result<Counts, RowsError> {
    let Counts { lookups, client_downloads, .. } = reported;
    let images = Partition::of_day(at.day(), Series::Images);
    let repository_key = key_within_limit(context, images, Labels { tag: "", ..labels })?;
    let mut sum = STATISTICS_BY_DAY.get(context.rows, &repository_key)?.unwrap_or_default();
    let known_pulls = sum.distinct_pulls();
    combine(&mut sum, Counts { lookups, client_downloads, ..Counts::default() });
    STATISTICS_BY_DAY.put(context.rows, &repository_key, &sum)?;

    let pulls = sum.distinct_pulls().abs_diff(known_pulls);
    let hits = reported.hits.min(pulls);
    if pulls > 0 {
        let totals_key = key_within_limit(
            context,
            Partition::of_day(at.day(), Series::Totals),
            Labels { repository: "", account: "", tag: "", ..labels },
        )?;
        let totals = Counts { pulls, hits, ..Counts::default() };
        add_to_day(context, &totals_key, totals, combine)?;
        add_to_half_hour(context, &totals_key, at, totals, combine)?;
    }

    // A tag keeps its own lookups, so that a query can give it the pulls that were counted by their download.
    let is_row_of_tag = !labels.tag.is_empty() && *image_key == images.key(labels);
    Ok(Counts { pulls, hits, lookups: if is_row_of_tag { lookups } else { 0 }, client_downloads: 0, ..reported })
}

/// Returns the key of the statistics row that counts with these labels are added to.
///
/// If that would be a new row and the limit of rows is reached, returns the key of a catch-all row instead. A
/// catch-all row has no labels that clients choose, such as repository names, so there are only a few such rows.
fn key_within_limit(
    context: &mut Context<'_>,
    partition: Partition,
    labels: Labels<'_>,
) -> Result<StatisticsKey, RowsError> {
    let key = partition.key(labels);
    let upstream = if partition.series.has_days() { None } else { labels.upstream };
    let overflow = Labels { group: labels.group, registry: labels.registry, upstream, ..Labels::default() };
    if labels == overflow || partition.contains(context.rows, &key)? {
        return Ok(key);
    }

    let total_rows = partition.row_count(context.rows, None)?;
    let group_rows = partition.row_count(context.rows, labels.group)?;
    if let Some(group) = labels.group
        && partition.holds_records()
        && read::has_begun_migration(context.rows)?
    {
        if !bound::has_room(context.rows, group, Importance::Dispensable)? {
            return Ok(partition.key(overflow));
        }
        bound::add(context, group, 1)?;
    } else {
        let rows_max = if partition.holds_records() { LEGACY_IMAGE_ROWS_MAX } else { limits::SERIES_ROWS_MAX };
        if group_rows >= rows_max.saturating_sub(total_rows) {
            return Ok(partition.key(overflow));
        }
    }

    let row_counts = partition.row_counts();
    row_counts.put(context.rows, partition.row_count_key(None), &RowCount { rows: total_rows + 1 })?;
    row_counts.put(context.rows, partition.row_count_key(labels.group), &RowCount { rows: group_rows + 1 })?;
    Ok(key)
}

/// The number of records that a stored row stands for, with their group, if it is the count of such a partition.
fn counted_records(layout: Layout, raw: RawRow) -> Result<Option<(GroupId, u64)>, RowsError> {
    // The counts have the same form in all tables.
    let row = DAY_ROW_COUNTS.row(raw);
    let Some(RowCountKey { day, series, group: Some(group) }) = row.try_key() else { return Ok(None) };
    if !(Partition { layout, first_day: day, series }).holds_records() {
        return Ok(None);
    }
    Ok(Some((group, row.value()?.rows)))
}

/// Adds the rows that an earlier release has stored to the [`bound`] of their groups. It reads only their counts.
pub(super) fn count_stored_rows(context: &mut Context<'_>) -> Result<(), RowsError> {
    for (layout, table) in [(Layout::Day, STATISTICS_BY_DAY.id()), (Layout::Week, STATISTICS_BY_WEEK.id())] {
        let mut after = None;
        while let Some(first) = context.rows.scan(table, &[], after.as_deref(), 1)?.pop() {
            let day = Day::read(&mut first.0.as_slice()).ok_or(InvalidKey(table))?;
            for raw in context.rows.scan(table, &table::row_counts_of(day), None, usize::MAX)? {
                if let Some((group, records)) = counted_records(layout, raw)? {
                    bound::add(context, group, records)?;
                }
            }
            after = Some(STATISTICS_BY_DAY.start_of((day.after(1),)));
        }
    }
    Ok(())
}

/// Called for each row that the sweep removes. The count of a partition follows its rows, and frees their room.
pub(crate) fn release(context: &mut Context<'_>, layout: Layout, raw: RawRow) -> Result<(), RowsError> {
    if let Some((group, records)) = counted_records(layout, raw)?
        && read::has_begun_migration(context.rows)?
    {
        bound::remove(context, group, records)?;
    }
    Ok(())
}

/// Adds the counts of one account for one image to the week's sums by image and by account.
fn roll_up(
    context: &mut Context<'_>,
    day: Day,
    labels: Labels<'_>,
    counts: Counts,
    combine: Combine,
) -> Result<(), RowsError> {
    for (partition, labels) in [
        (Partition::images_of_week(day), Labels { account: "", ..labels }),
        (Partition::accounts_of_week(day), Labels { repository: "", tag: "", ..labels }),
    ] {
        let key = key_within_limit(context, partition, labels)?;
        let mut week = STATISTICS_BY_WEEK.get(context.rows, &key)?.unwrap_or_default();

        let index = (day.0 - partition.first_day.0) as usize;
        if week.days.len() <= index {
            week.days.resize(index + 1, Counts::default());
        }
        combine(&mut week.days[index], counts);
        STATISTICS_BY_WEEK.put(context.rows, &key, &week)?;
    }
    Ok(())
}

fn add_to_day(
    context: &mut Context<'_>,
    key: &StatisticsKey,
    counts: Counts,
    combine: Combine,
) -> Result<(), RowsError> {
    let mut sum = STATISTICS_BY_DAY.get(context.rows, key)?.unwrap_or_default();
    combine(&mut sum, counts);
    STATISTICS_BY_DAY.put(context.rows, key, &sum)
}

fn add_to_half_hour(
    context: &mut Context<'_>,
    key: &StatisticsKey,
    at: HalfHour,
    counts: Counts,
    combine: Combine,
) -> Result<(), RowsError> {
    let packed = STATISTICS_BY_HALF_HOUR.get(context.rows, key)?.unwrap_or_default();
    let mut half_hours: BTreeMap<u8, Counts> = unpack(&packed)?.into_iter().collect();
    combine(half_hours.entry(at.index()).or_default(), counts);
    STATISTICS_BY_HALF_HOUR.put(context.rows, key, &HalfHourCounts::pack(half_hours))
}

pub(crate) fn unpack(packed: &HalfHourCounts) -> Result<Vec<(u8, Counts)>, RowsError> {
    packed.unpack().ok_or_else(|| RowsError::new("invalid half hours in table `statistics by half hour`"))
}
