//! Reads how much of each limit on the metadata is used, so that a gateway can warn before one is reached.

use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::records::allowances::{Allowance, Allowances, GroupAllowances};
use roadstead_proto::records::statistics::Series;

use super::facts;
use super::single::counters;
use crate::configuration::size_limit::ConfigurationSizes;
use crate::records::bound;
use crate::records::statistics::Partition;
use crate::resource_tables::load_resources;
use crate::rows::{Rows, RowsError};

const OTHER_SERIES: [Series; 4] = [Series::Totals, Series::Accounts, Series::Rules, Series::RefusedImages];

/// Reads the configuration once, and a few counters for each group.
///
/// # Errors
/// If the rows cannot be read.
pub fn of_all_groups(rows: &dyn Rows) -> Result<Allowances, RowsError> {
    let today = Day::of(counters(rows)?.now);
    let sizes = ConfigurationSizes::measure(rows)?;
    let configuration = Allowance { used: sizes.total, max: limits::CONFIGURATION_MAX };

    let mut groups = Vec::new();
    for group in load_resources::<Group>(rows)? {
        let id = group.id;
        groups.push(GroupAllowances {
            group: id,
            configuration: share(configuration, sizes.of(id).group),
            records: Allowance { used: bound::count(rows, Some(id))?.rows, max: limits::RECORDS_PER_GROUP },
            other_statistics: fullest_series(rows, id, today)?,
            digests: facts::count(rows, id)?.rows,
        });
    }
    Ok(Allowances { configuration, groups })
}

/// The allowance of a group that has `used` of `all`. It may grow while it has less than remains free, so it can get half
/// of what the other groups leave.
fn share(all: Allowance, used: u64) -> Allowance {
    let of_others = all.used.saturating_sub(used);
    Allowance { used, max: all.max.saturating_sub(of_others) / 2 }
}

/// Yesterday counts too, so that a warning does not end at midnight, when the counts start again.
fn fullest_series(rows: &dyn Rows, group: GroupId, today: Day) -> Result<Allowance, RowsError> {
    let mut shares = Vec::new();
    for day in [today.before(1), today] {
        for partition in OTHER_SERIES.map(|series| Partition::of_day(day, series)) {
            let all = Allowance { used: partition.row_count(rows, None)?, max: limits::SERIES_ROWS_MAX };
            shares.push(share(all, partition.row_count(rows, Some(group))?));
        }
    }
    Ok(shares.into_iter().max_by_key(|allowance| allowance.percent()).unwrap_or_default())
}
