//! Reads how much of the limits that all groups share is used, so that a gateway can warn before one is reached.

use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::records::allowances::{Allowance, Allowances, GroupAllowances};
use roadstead_proto::records::statistics::Series;

use super::facts;
use super::single::counters;
use crate::configuration::size_limit::ConfigurationSizes;
use crate::records::pullers;
use crate::records::statistics::Partition;
use crate::resource_tables::load_resources;
use crate::rows::{Rows, RowsError};

/// A group may grow while it has less than remains free, so it can get half of what the other groups leave.
const HALF: u64 = 2;
/// Anonymous pulls are recorded while their group has less than half of what remains free.
const THIRD: u64 = 3;

const OTHER_SERIES: [Series; 4] = [Series::Totals, Series::Accounts, Series::Rules, Series::RefusedImages];

/// Reads the configuration once, and a few counters for each group.
///
/// # Errors
/// If the rows cannot be read.
pub fn of_all_groups(rows: &dyn Rows) -> Result<Allowances, RowsError> {
    let today = Day::of(counters(rows)?.now);
    let sizes = ConfigurationSizes::measure(rows)?;
    let all_pullers = Allowance { used: pullers::count(rows, None)?.rows, max: limits::PULLER_ROWS_MAX };
    let configuration = Allowance { used: sizes.total, max: limits::CONFIGURATION_MAX };

    let mut groups = Vec::new();
    for group in load_resources::<Group>(rows)? {
        let id = group.id;
        groups.push(GroupAllowances {
            group: id,
            configuration: share(configuration, sizes.of(id).group, HALF),
            pullers: share(all_pullers, pullers::count(rows, Some(id))?.rows, THIRD),
            image_statistics: fullest(rows, id, today, image_partitions)?,
            other_statistics: fullest(rows, id, today, other_partitions)?,
            digests: facts::count(rows, id)?.rows,
        });
    }
    Ok(Allowances { configuration, groups })
}

/// The allowance of a group that has `used` of `all`, and may have one in `parts` of what the other groups leave.
fn share(all: Allowance, used: u64, parts: u64) -> Allowance {
    let of_others = all.used.saturating_sub(used);
    Allowance { used, max: all.max.saturating_sub(of_others) / parts }
}

fn image_partitions(day: Day) -> Vec<Partition> {
    vec![Partition::of_day(day, Series::Images), Partition::images_of_week(day), Partition::accounts_of_week(day)]
}

fn other_partitions(day: Day) -> Vec<Partition> {
    OTHER_SERIES.map(|series| Partition::of_day(day, series)).into()
}

/// Yesterday counts too, so that a warning does not end at midnight, when the counts start again.
fn fullest(
    rows: &dyn Rows,
    group: GroupId,
    today: Day,
    partitions_of: fn(Day) -> Vec<Partition>,
) -> Result<Allowance, RowsError> {
    let mut shares = Vec::new();
    for partition in [today.before(1), today].into_iter().flat_map(partitions_of) {
        let all = Allowance { used: partition.row_count(rows, None)?, max: partition.rows_max() };
        shares.push(share(all, partition.row_count(rows, Some(group))?, HALF));
    }
    Ok(shares.into_iter().max_by_key(|allowance| allowance.percent()).unwrap_or_default())
}
