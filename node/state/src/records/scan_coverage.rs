//! Counts the images in use and those without a current scan, so that a search for a finding can say what it has missed
//! without reading every image.
//!
//! Both depend on the time of the search. Images are therefore counted by the day of their last pull and by the hour in
//! which their scan expires, and both are rounded towards a warning.

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::day::Day;
use roadstead_proto::records::checks::{CheckRun, CoverageClass};
use roadstead_proto::records::facts::{DigestRecord, FactsKey, IN_USE};
use roadstead_proto::records::statistics::{RowCount, ScanTotals};
use roadstead_proto::time::{HOUR, Timestamp, millis};

use super::pull_indexes::{self, PulledImage};
use crate::rows::{Rows, RowsError};
use crate::table::{CHECKS, COVERAGE_CLASSES, COVERAGE_COUNTS, DIGEST_FACTS};
use crate::{Context, read};

/// How many counts are held in memory at a time.
const PAGE: usize = 1000;

/// What the facts of a digest contribute to the coverage.
#[derive(PartialEq, Eq)]
pub(super) struct DigestUse {
    served_on: Option<Day>,
    /// A platform is counted with its index.
    is_platform: bool,
}

pub(super) fn use_of(facts: &DigestRecord) -> DigestUse {
    DigestUse { served_on: facts.last_served_at().map(Day::of), is_platform: !facts.indexes.is_empty() }
}

/// Counts a digest again after its [use](use_of) or a scan of it has changed.
pub(super) fn update(context: &mut Context<'_>, key: &FactsKey) -> Result<(), RowsError> {
    if !read::has_begun_migration(context.rows)? {
        return Ok(());
    }

    let mut class = None;
    if let Some(facts) = DIGEST_FACTS.get(context.rows, key)? {
        let runs = CHECKS.values(context.rows, (key.group, key.digest, &key.name))?;
        link_scanned_platforms(context, key, &facts, &runs)?;
        class = class_of(&facts, &runs);
    }

    let counted = COVERAGE_CLASSES.get(context.rows, key)?;
    if class == counted {
        return Ok(());
    }

    if let Some(counted) = counted {
        change_count(context, key.group, counted, -1)?;
    }
    let Some(class) = class else { return COVERAGE_CLASSES.delete(context.rows, key) };
    change_count(context, key.group, class, 1)?;
    COVERAGE_CLASSES.put(context.rows, key, &class)
}

fn class_of(facts: &DigestRecord, runs: &[CheckRun]) -> Option<CoverageClass> {
    let DigestUse { served_on: Some(day), is_platform: false } = use_of(facts) else { return None };
    let Timestamp(expires_at) =
        runs.iter().flat_map(|run| &run.scan).map(|scan| scan.expires_at).max().unwrap_or_default();
    Some(CoverageClass { used_on: day.0, scan_expires_at: expires_at - expires_at % millis(HOUR) })
}

/// An index counts as scanned because its platforms are. Their findings must then lead to the clients of the index, even
/// if those only revalidate it, and even once it has been evicted.
fn link_scanned_platforms(
    context: &mut Context<'_>,
    key: &FactsKey,
    facts: &DigestRecord,
    runs: &[CheckRun],
) -> Result<(), RowsError> {
    let Some(at) = facts.last_served_at() else { return Ok(()) };
    let index = PulledImage { group: key.group, repository: facts.repository.clone(), digest: key.digest };
    for platform in runs.iter().flat_map(|run| &run.platforms).filter(|platform| platform.is_required) {
        pull_indexes::link_digest(context, platform.digest, &index, at)?;
    }
    Ok(())
}

fn change_count(context: &mut Context<'_>, group: GroupId, class: CoverageClass, change: i64) -> Result<(), RowsError> {
    let key = (group, Day(class.used_on), Timestamp(class.scan_expires_at));
    match COVERAGE_COUNTS.get(context.rows, key)?.unwrap_or_default().rows.saturating_add_signed(change) {
        0 => COVERAGE_COUNTS.delete(context.rows, key),
        rows => COVERAGE_COUNTS.put(context.rows, key, &RowCount { rows }),
    }
}

/// Adds the images that a group has in use to `totals`.
pub(crate) fn count(rows: &dyn Rows, group: GroupId, now: Timestamp, totals: &mut ScanTotals) -> Result<(), RowsError> {
    let oldest = COVERAGE_COUNTS.start_of((group, Day::of(now.before(IN_USE))));
    for page in COVERAGE_COUNTS.pages(rows, (group,), Some(oldest), PAGE) {
        for row in page? {
            let (.., scan_expires_at) = row.key()?;
            let images = row.value()?.rows;
            totals.images += images;
            if scan_expires_at <= now {
                totals.unscanned += images;
            }
        }
    }
    Ok(())
}
