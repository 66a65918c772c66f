//! Turns rows of the daily usage into pulls as users count them.

use std::collections::HashSet;

use roadstead_proto::domain::daily::{AccountName, Day, UseCounts};
use roadstead_proto::domain::image::{RepositoryName, Tag};
use roadstead_proto::domain::query::{UsagePage, UsageRow};
use roadstead_proto::domain::registry::{GroupId, RegistryId, UpstreamId};

use crate::api::PrincipalPulls;

pub const WEEK_DAYS: u32 = 7;

/// An image as a group pulled it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PulledImage {
    pub group: GroupId,
    pub upstream: UpstreamId,
    pub repository: RepositoryName,
    /// `None` for pulls by digest.
    pub tag: Option<Tag>,
}

/// The pulls of one image by one account.
#[derive(Debug)]
pub struct AccountPulls {
    pub image: PulledImage,
    pub account: AccountName,
    pub counts: UseCounts,
}

/// The pulls of at most seven days.
#[derive(Debug)]
pub struct WeekOfPulls {
    pub from: Day,
    /// Inclusive.
    pub to: Day,
    pub pulls: Vec<AccountPulls>,
    /// False if the query was cut, or if pulls were recorded without their image.
    pub is_complete: bool,
}

/// The first and last day of each week in the last `days` days, the newest week first.
pub fn weeks(today: Day, days: u32) -> Vec<(Day, Day)> {
    let first = today.before(days.saturating_sub(1));
    let last_days = (first.0..=today.0).rev().step_by(WEEK_DAYS as usize).map(Day);
    last_days.map(|last| (last.before(WEEK_DAYS - 1).max(first), last)).collect()
}

impl WeekOfPulls {
    /// Takes the sums by image and principal. Leaves out the registries for which `group_of` returns `None`.
    ///
    /// A client requests a manifest by tag and further ones by digest. Requests by digest therefore count only for an account that
    /// requested no tag of the repository.
    pub fn new(from: Day, to: Day, page: UsagePage, group_of: impl Fn(RegistryId) -> Option<GroupId>) -> Self {
        let UsagePage { mut rows, has_next, is_cut } = page;
        rows.retain(|row| row.counts.pulls > 0);
        let tagged = rows.iter().filter(|row| row.tag.is_some());
        let tagged: HashSet<_> = tagged.map(|row| (row.registry, &row.repository, &row.principal)).collect();
        let counts =
            |row: &UsageRow| row.tag.is_some() || !tagged.contains(&(row.registry, &row.repository, &row.principal));
        let counted: Vec<bool> = rows.iter().map(counts).collect();
        let is_complete = !has_next && !is_cut && rows.iter().all(|row| row.repository.is_some());
        let pulls = rows.into_iter().zip(counted).filter(|(_, counts)| *counts).filter_map(|(row, _)| {
            let group = group_of(row.registry?)?;
            let image = PulledImage { group, upstream: row.upstream?, repository: row.repository?, tag: row.tag };
            Some(AccountPulls { image, account: row.principal?, counts: row.counts })
        });
        Self { from, to, pulls: pulls.collect(), is_complete }
    }
}

/// The first part of a job's project, or the namespace of a Kubernetes service account. Any other account is a team of its own.
pub fn team(account: &AccountName) -> &str {
    let Some(project) = account.as_str().strip_prefix("job:") else { return account.as_str() };
    let first_part = match project.strip_prefix("system:serviceaccount:") {
        Some(service_account) => service_account.split_once(':'),
        None => project.split_once('/'),
    };
    first_part.map_or(project, |(team, _)| team)
}

pub(super) fn principal_pulls(account: &AccountName, counts: UseCounts) -> PrincipalPulls {
    PrincipalPulls {
        principal: account.to_string(),
        team: team(account).to_owned(),
        pulls: counts.pulls,
        last_pulled_at: counts.last_pulled_at.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weeks_end_today_and_do_not_overlap() {
        for (today, days, expected) in [
            (100, 14, &[(94, 100), (87, 93)][..]),
            (100, 8, &[(94, 100), (93, 93)]),
            (100, 1, &[(100, 100)]),
            (3, 28, &[(0, 3)]),
        ] {
            let found: Vec<_> = weeks(Day(today), days).into_iter().map(|(from, to)| (from.0, to.0)).collect();
            assert_eq!(found, expected, "{today} {days}");
        }
    }

    #[test]
    fn a_team_is_the_first_part_of_a_project() {
        for (account, expected) in [
            ("job:shop/checkout", "shop"),
            ("job:shop/web/cart", "shop"),
            ("job:system:serviceaccount:builds:runner", "builds"),
            ("job:nightly", "nightly"),
            ("token:shop/ci", "token:shop/ci"),
            ("anonymous", "anonymous"),
        ] {
            assert_eq!(team(&AccountName::of(account)), expected);
        }
    }

    fn row(registry: u64, repository: &str, tag: Option<&str>, account: &str, pulls: u64) -> UsageRow {
        UsageRow {
            day: None,
            registry: Some(RegistryId(registry)),
            upstream: Some(UpstreamId(1)),
            repository: repository.parse().ok(),
            tag: tag.map(|tag| tag.parse().unwrap()),
            principal: Some(AccountName::of(account)),
            counts: UseCounts { pulls, ..UseCounts::default() },
        }
    }

    fn week(page: UsagePage) -> WeekOfPulls {
        WeekOfPulls::new(Day(1), Day(7), page, |registry| (registry.0 == 1).then_some(GroupId(1)))
    }

    #[test]
    fn requests_by_digest_count_only_without_a_tag() {
        let rows = vec![
            row(1, "python", Some("3"), "ci", 1),
            row(1, "python", None, "ci", 2),
            row(1, "python", None, "dev", 3),
            row(1, "ruby", None, "ci", 4),
            row(1, "layers", None, "ci", 0),
            row(2, "python", Some("3"), "dev", 5),
        ];
        let week = week(UsagePage { rows, ..UsagePage::default() });
        assert_eq!(week.pulls.iter().map(|one| one.counts.pulls).collect::<Vec<_>>(), [1, 3, 4]);
        assert!(week.is_complete);
    }

    #[test]
    fn a_week_is_incomplete_if_a_limit_was_reached() {
        for page in [
            UsagePage { has_next: true, ..UsagePage::default() },
            UsagePage { is_cut: true, ..UsagePage::default() },
            UsagePage { rows: vec![row(1, "", None, "ci", 1)], ..UsagePage::default() },
        ] {
            assert!(!week(page).is_complete);
        }
    }
}
