//! Sums up statistics for a query. This runs on the node, so that the response is small although a query reads up to a
//! million counts.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::day::Day;
use roadstead_proto::image::filter::ImageFilter;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;
use roadstead_proto::records::statistics::{
    Counts, HALF_HOURS_PER_DAY, HalfHour, HalfHourCounts, Resolution, Series, StatisticsPage, StatisticsQuery,
    StatisticsRow, WeekCounts,
};

use crate::records::statistics::{Layout, Partition, unpack};
use crate::rows::{InvalidKey, RawRow, Rows, RowsError};
use crate::table::{
    Labels, REGISTRIES, Row, STATISTICS_BY_DAY, STATISTICS_BY_HALF_HOUR, STATISTICS_BY_WEEK, StatisticsKey, TableId,
};

/// Runs the query. The newest day is read first, so that a limit cuts off the oldest counts.
pub fn statistics(rows: &dyn Rows, query: &StatisticsQuery) -> Result<StatisticsPage, RowsError> {
    let mut page = StatisticsPage::default();
    let Some(mut sums) = Sums::new(query) else { return Ok(page) };

    let scanner = Scanner::new(rows, query)?;
    let offset = usize::try_from(query.offset).unwrap_or(usize::MAX);
    let end = offset.saturating_add(usize::try_from(query.limit.min(limits::STATISTICS_SUMS_MAX)).unwrap_or_default());
    let scan_max = if query.series.has_half_hours() { limits::SERIES_SCAN_MAX } else { limits::IMAGE_SCAN_MAX };

    // The scan is limited to the days that can have statistics: from the start of the retention time until tomorrow.
    let today = Day::of(super::single::counters(rows)?.now);
    let last = sums.span.end().day().min(today.after(1));
    let first = sums.span.start().day().max(last.before(limits::STATISTICS_KEPT_DAYS + 1));
    let sources = sums.sources(first..=last, today);

    if let Some(after) = &query.slice {
        let slice = scanner.slice(&sources, after)?;
        page.next_slice = slice.end;
        for (source, stored) in sources.iter().zip(slice.rows) {
            sums.add_source(source, stored)?;
        }
    } else {
        for source in &sources {
            if sums.closed.len() > end {
                break;
            }
            if sums.scanned >= scan_max {
                page.is_cut = true;
                break;
            }
            sums.add_source(source, scanner.scan(source.partition, &[], usize::MAX)?)?;
        }
    }

    sums.close(HalfHour::of(query.from));
    page.is_cut |= sums.has_unattributed_pulls;
    page.has_next = sums.closed.len() > end;
    page.rows = sums.closed.iter().take(end).skip(offset).filter_map(|sum| sum.row(query.series)).collect();
    Ok(page)
}

/// A partition that a query reads, with those of its days that the query covers.
struct Source {
    partition: Partition,
    days: RangeInclusive<Day>,
}

/// The rows within one range of labels, from all sources of a query.
struct Slice {
    /// The rows of each source.
    rows: Vec<Vec<RawRow>>,
    /// The encoded labels after which the next slice begins. `None` in the last slice.
    end: Option<Vec<u8>>,
}

/// Reads the rows of the queried group, registry and repository, and skips all others.
///
/// One query may read from all three tables, so the rows get their value type only in [`Sums::add_source`]. The tables
/// have the same keys, which lets [`STATISTICS_BY_DAY`] encode the prefixes and cursors for all of them.
struct Scanner<'a> {
    rows: &'a dyn Rows,
    /// The queried group, or else that of the queried registry.
    group: Option<GroupId>,
    registry: Option<RegistryId>,
    repository: Option<&'a RepositoryName>,
}

impl<'a> Scanner<'a> {
    fn new(rows: &'a dyn Rows, query: &'a StatisticsQuery) -> Result<Self, RowsError> {
        let group = match (query.group, query.registry) {
            (None, Some(id)) => REGISTRIES.get(rows, id)?.map(|registry| registry.group),
            (group, _) => group,
        };
        Ok(Self { rows, group, registry: query.registry, repository: query.repository.as_ref() })
    }

    /// Returns at most `limit` rows whose encoded labels follow `after`, in key order. Catch-all rows are included.
    fn scan(&self, partition: Partition, after: &[u8], limit: usize) -> Result<Vec<RawRow>, RowsError> {
        let Partition { first_day: day, series, .. } = partition;
        let table = partition.table();
        let of_owner = match (self.group, self.registry) {
            (None, _) => STATISTICS_BY_DAY.start_of((day, series)),
            (group, None) => STATISTICS_BY_DAY.start_of((day, series, group)),
            (group, registry) => STATISTICS_BY_DAY.start_of((day, series, group, registry)),
        };
        let mut after = cursor(partition, after);
        let Some(repository) = self.repository else { return self.rows.scan(table, &of_owner, Some(&after), limit) };

        // Rows are sorted by group, registry and upstream before the repository. The scan therefore visits each
        // combination of those that has rows, and jumps to the repository within it.
        let mut found = Vec::new();
        while found.len() < limit
            && let Some((key, _)) = self.rows.scan(table, &of_owner, Some(&after), 1)?.pop()
        {
            let Labels { group, registry, upstream, .. } = StatisticsKey::labels_of(&key).ok_or(InvalidKey(table))?;
            // A catch-all row has no repository.
            for name in ["", repository.as_str()] {
                let of_name = STATISTICS_BY_DAY.start_of((day, series, group, registry, upstream, name));
                found.extend(self.rows.scan(table, &of_name, Some(&after), limit - found.len())?);
            }
            after = STATISTICS_BY_DAY.end_of((day, series, group, registry, upstream));
        }
        Ok(found)
    }

    /// Reads about [`limits::IMAGE_SLICE_ROWS`] rows whose encoded labels follow `after`.
    ///
    /// A slice has the same labels from every day, so that the node can sum them over the days. It never separates the
    /// tags of one account in one repository, which [`attribute_to_tags`] needs together.
    fn slice(&self, sources: &[Source], after: &[u8]) -> Result<Slice, RowsError> {
        let share = limits::IMAGE_SLICE_ROWS.div_ceil(sources.len().max(1));

        let mut rows = Vec::new();
        let mut ends = Vec::new();
        for Source { partition, .. } in sources {
            let mut stored = self.scan(*partition, after, share)?;
            if let Some((last, _)) = stored.get(share - 1) {
                let table = partition.table();
                let Labels { group, registry, upstream, repository, account, .. } =
                    StatisticsKey::labels_of(last).ok_or(InvalidKey(table))?;
                let of_account =
                    (partition.first_day, partition.series, group, registry, upstream, repository, account);

                let labels_start = cursor(*partition, &[]).len();
                ends.push(STATISTICS_BY_DAY.end_of(of_account).split_off(labels_start));

                let prefix = STATISTICS_BY_DAY.start_of(of_account);
                let remaining_tags = self.rows.scan(table, &prefix, Some(last), usize::MAX)?;
                stored.extend(remaining_tags);
            }
            rows.push(stored);
        }

        // The slice ends with the source that has got the least far. The next slice reads the rest of the others again.
        let end = ends.into_iter().min();
        if let Some(end) = &end {
            for (source, stored) in sources.iter().zip(&mut rows) {
                let end_key = cursor(source.partition, end);
                stored.truncate(stored.partition_point(|(key, _)| *key < end_key));
            }
        }
        Ok(Slice { rows, end })
    }
}

/// The position that encoded labels have in a partition.
fn cursor(partition: Partition, labels: &[u8]) -> Vec<u8> {
    let mut cursor = STATISTICS_BY_DAY.start_of((partition.first_day, partition.series));
    cursor.extend_from_slice(labels);
    cursor
}

struct Sum {
    start: HalfHour,
    /// The labels of this sum (group, repository, tag and so on), encoded as in a row key. They are decoded only for
    /// the sums that are returned, because most labels repeat on every day.
    labels: Vec<u8>,
    counts: Counts,
}

impl Sum {
    fn row(&self, series: Series) -> Option<StatisticsRow> {
        let labels = Labels::parse(&self.labels)?;
        let text = |label: &str| (!label.is_empty()).then(|| label.to_owned());
        Some(StatisticsRow {
            start: self.start.start(),
            series,
            group: labels.group,
            registry: labels.registry,
            upstream: labels.upstream,
            repository: labels.repository.parse().ok(),
            tag: labels.tag.parse().ok(),
            account: text(labels.account),
            rule: text(labels.rule),
            counts: self.counts,
            digest: None,
            host: None,
            is_withdrawn: false,
        })
    }
}

struct Sums<'a> {
    query: &'a StatisticsQuery,
    image: Option<ImageFilter>,
    span: RangeInclusive<HalfHour>,
    /// The time span that one sum covers, in half hours.
    period: u8,
    /// The unfinished sums for each encoded set of labels (group, repository, tag and so on). The list has one sum for
    /// each period, such as an hour, of the day that is being read. It has a single sum if the query asks for totals.
    open: HashMap<Vec<u8>, Vec<Counts>>,
    /// The finished sums, in the order of the response.
    closed: Vec<Sum>,
    /// The number of rows and half-hour counts read so far. The query ends early when this number reaches a limit.
    scanned: usize,
    /// Whether the query selects particular images, and has met a catch-all row that may contain some of their pulls.
    has_unattributed_pulls: bool,
}

impl<'a> Sums<'a> {
    /// Starts the sums for a query. Returns `None` if its time range is empty or its image filter is invalid.
    fn new(query: &'a StatisticsQuery) -> Option<Self> {
        if query.to <= query.from {
            return None;
        }

        let last = query.to.before(Duration::from_millis(1));
        Some(Self {
            query,
            image: query.image.as_deref().map(str::parse).transpose().ok()?,
            span: HalfHour::of(query.from)..=HalfHour::of(last),
            period: match query.resolution {
                Resolution::HalfHour => 1,
                Resolution::Hour => 2,
                Resolution::Day | Resolution::Total => HALF_HOURS_PER_DAY,
            },
            open: HashMap::new(),
            closed: Vec::new(),
            scanned: 0,
            has_unattributed_pulls: false,
        })
    }

    /// The smallest partitions that can answer the query for these days, the newest first.
    fn sources(&self, days: RangeInclusive<Day>, today: Day) -> Vec<Source> {
        let mut sources = Vec::<Source>::new();
        for day in (days.start().0..=days.end().0).rev().map(Day) {
            let partition = self.partition(day, today);
            match sources.last_mut() {
                Some(week) if week.partition == partition => week.days = day..=*week.days.end(),
                _ => sources.push(Source { partition, days: day..=day }),
            }
        }
        sources
    }

    fn partition(&self, day: Day, today: Day) -> Partition {
        let (query, series) = (self.query, self.query.series);
        let is_whole =
            [0, HALF_HOURS_PER_DAY - 1].iter().all(|index| self.span.contains(&HalfHour::in_day(day, *index)));
        let has_half_hours = series.has_half_hours() && day >= today.before(limits::HALF_HOURS_KEPT_DAYS);
        if !query.reads_days() || (has_half_hours && !is_whole) {
            return Partition::of_half_hours(day, series);
        }
        if series != Series::Images {
            return Partition::of_day(day, series);
        }

        if !query.concerns_images() {
            Partition::accounts_of_week(day)
        } else if query.by_account && day >= today.before(limits::IMAGE_DETAILS_KEPT_DAYS) {
            Partition::of_day(day, series)
        } else {
            Partition::images_of_week(day)
        }
    }

    fn add_source(&mut self, source: &Source, stored: Vec<RawRow>) -> Result<(), RowsError> {
        self.scanned += stored.len();

        let Partition { layout, first_day, .. } = source.partition;
        match layout {
            Layout::HalfHours => self.add_half_hours(first_day, &STATISTICS_BY_HALF_HOUR.rows(stored)),
            Layout::Day => self.add_day(first_day, &STATISTICS_BY_DAY.rows(stored)),
            Layout::Week => self.add_week(source, &STATISTICS_BY_WEEK.rows(stored)),
        }
    }

    /// The labels in a key. `None` for a catch-all row if the query selects particular images, which marks it as cut.
    fn usable_labels<'k>(&mut self, table: TableId, key: &'k [u8]) -> Result<Option<Labels<'k>>, RowsError> {
        let labels = StatisticsKey::labels_of(key).ok_or(InvalidKey(table))?;
        let selects_images = self.query.repository.is_some() || self.image.is_some();
        if selects_images && labels.repository.is_empty() {
            self.has_unattributed_pulls = true;
            return Ok(None);
        }
        Ok(Some(labels))
    }

    fn add_half_hours(&mut self, day: Day, stored: &[Row<StatisticsKey, HalfHourCounts>]) -> Result<(), RowsError> {
        for row in stored {
            if let Some(labels) = self.usable_labels(TableId::StatisticsByHalfHour, row.key_bytes())?
                && self.selects(&labels)
            {
                let mut half_hours = unpack(&row.value()?)?;
                self.scanned += half_hours.len();
                half_hours.retain(|(index, _)| self.span.contains(&HalfHour::in_day(day, *index)));
                self.add(labels, &half_hours);
            }
        }
        self.finish_day(day);
        Ok(())
    }

    fn add_day(&mut self, day: Day, stored: &[Row<StatisticsKey, Counts>]) -> Result<(), RowsError> {
        let mut counted = Vec::with_capacity(stored.len());
        for row in stored {
            if let Some(labels) = self.usable_labels(TableId::StatisticsByDay, row.key_bytes())? {
                counted.push((labels, row.value()?));
            }
        }
        self.add_whole_days(counted);
        self.finish_day(day);
        Ok(())
    }

    fn add_week(&mut self, source: &Source, stored: &[Row<StatisticsKey, WeekCounts>]) -> Result<(), RowsError> {
        let mut weeks = Vec::with_capacity(stored.len());
        for row in stored {
            if let Some(labels) = self.usable_labels(TableId::StatisticsByWeek, row.key_bytes())? {
                weeks.push((labels, row.value()?));
            }
        }

        let days: Vec<Day> = (source.days.start().0..=source.days.end().0).rev().map(Day).collect();
        let period_days = if self.query.resolution == Resolution::Total { days.len() } else { 1 };
        for period in days.chunks(period_days) {
            let counted = weeks.iter().map(|(labels, week)| {
                let mut sum = Counts::default();
                for day in period {
                    let index = (day.0 - source.partition.first_day.0) as usize;
                    if let Some(counts) = week.days.get(index) {
                        sum.add(*counts);
                    }
                }
                (*labels, sum)
            });
            self.add_whole_days(counted.collect());
            self.finish_day(period[0]);
        }
        Ok(())
    }

    /// Adds counts that are not divided into half hours. They must be in key order.
    fn add_whole_days(&mut self, mut counted: Vec<(Labels<'_>, Counts)>) {
        for (labels, counts) in &mut counted {
            if labels.tag.is_empty() {
                // These are sums over the whole repository, which serve only to count its pulls.
                *counts = Counts { lookups: 0, client_downloads: 0, ..*counts };
            }
        }

        let is_same_account = |left: &Labels<'_>, right: &Labels<'_>| Labels { tag: right.tag, ..*left } == *right;
        for of_account in counted.chunk_by_mut(|left, right| is_same_account(&left.0, &right.0)) {
            attribute_to_tags(of_account);
        }

        for (labels, counts) in counted {
            if !counts.is_zero() && self.selects(&labels) {
                self.add(labels, &[(0, counts)]);
            }
        }
    }

    fn finish_day(&mut self, day: Day) {
        if self.query.resolution != Resolution::Total {
            self.close(HalfHour::in_day(day, 0));
        }
    }

    fn selects(&self, labels: &Labels<'_>) -> bool {
        let is_image = |filter: &ImageFilter| {
            let suffix = if labels.tag.is_empty() { String::new() } else { format!(":{}", labels.tag) };
            !labels.repository.is_empty() && filter.matches(labels.repository, &suffix)
        };
        // The ID 0 selects the counts that have no upstream.
        let upstream = labels.upstream.unwrap_or(UpstreamId(0));
        self.query.registry.is_none_or(|id| labels.registry == Some(id))
            && (self.query.upstreams.is_empty() || self.query.upstreams.contains(&upstream))
            && self.image.as_ref().is_none_or(is_image)
    }

    fn add(&mut self, labels: Labels<'_>, half_hours: &[(u8, Counts)]) {
        fn kept<T: Default>(is_kept: bool, label: T) -> T {
            if is_kept { label } else { T::default() }
        }

        let query = self.query;
        let labels = Labels {
            group: kept(query.by_group, labels.group),
            registry: kept(query.by_registry, labels.registry),
            upstream: kept(query.by_upstream, labels.upstream),
            repository: kept(query.by_image, labels.repository),
            account: kept(query.by_account, labels.account),
            tag: kept(query.by_image, labels.tag),
            rule: labels.rule,
        };

        let empty = || vec![Counts::default(); (HALF_HOURS_PER_DAY / self.period).into()];
        let periods = self.open.entry(labels.encode()).or_insert_with(empty);
        for (index, counts) in half_hours {
            periods[usize::from(index / self.period)].add(*counts);
        }
    }

    /// Finishes the running sums in `open`, and appends them to `closed` in the order of the response. `first` is the
    /// start of the earliest time span that they cover.
    fn close(&mut self, first: HalfHour) {
        let mut sums = Vec::new();
        for (labels, periods) in std::mem::take(&mut self.open) {
            for (start, counts) in (first.0..).step_by(self.period.into()).map(HalfHour).zip(periods) {
                if !counts.is_zero() {
                    sums.push(Sum { start, labels: labels.clone(), counts });
                }
            }
        }

        let rank = |Sum { start, counts, .. }: &Sum| {
            Reverse((*start, self.query.most_pulled_first.then_some((counts.pulls, counts.served_bytes))))
        };
        // Sums of equal rank are ordered by their labels, so that the order is the same for every page of the result.
        sums.sort_unstable_by(|left, right| (rank(left), &left.labels).cmp(&(rank(right), &right.labels)));
        self.closed.append(&mut sums);
    }
}

/// Moves pulls that were counted without a tag to the tags that probably caused them.
///
/// A client first looks up a tag, and then downloads the manifest by its digest. If the two requests reach different
/// gateways and the download is reported first, the pull is counted without a tag, and the tag has more lookups than
/// pulls. This function divides the untagged pulls equally among such tags. No tag ends up with more pulls than lookups
/// as a result.
///
/// `rows` are the counts of one account in one repository, or the rolled-up counts of all accounts. The row without a
/// tag must come first.
fn attribute_to_tags(rows: &mut [(Labels<'_>, Counts)]) {
    let [(Labels { tag: "", .. }, by_digest), tags @ ..] = rows else { return };
    let unmatched = |counts: &Counts| counts.lookups.saturating_sub(counts.pulls);
    tags.sort_by_key(|(_, counts)| unmatched(counts));
    for (tags_left, (_, counts)) in (1..=tags.len() as u64).rev().zip(tags) {
        let pulls = unmatched(counts).min(by_digest.pulls.div_ceil(tags_left));
        let hits = pulls.min(by_digest.hits);
        by_digest.pulls -= pulls;
        by_digest.hits -= hits;
        counts.add(Counts { pulls, hits, ..Counts::default() });
    }
}
