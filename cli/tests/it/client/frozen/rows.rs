//! The records of each release are read, after their migration if they need one. They expire, so the tests work on the
//! rows, at the time at which the release has left them.

use roadstead_node::testing::fill;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::metadata::command::{Command, Proposal};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_proto::records::marks::{GapCause, MarksQuery, MarksView};
use roadstead_proto::records::statistics::{PullerRow, PullersPage, PullersQuery, Series, StatisticsRow};
use roadstead_proto::time::Timestamp;
use roadstead_state::rows::{Rows, RowsError, RowsMut};
use roadstead_state::table::{
    CHECK_STATES, CHECKS, FINDINGS, PLATFORMS, PULLERS, SOURCE_COUNTS, SOURCE_DERIVATION, SOURCE_ORDER, SOURCES,
};
use roadstead_state::{apply, query, read};
use roadstead_testkit::formats::recorded_releases;

use super::record::index;
use super::{is_at_least, unpacked};
use crate::test_env::TAG;

fn stored_pullers(rows: &dyn Rows) -> Result<Vec<PullerRow>, RowsError> {
    let mut pullers = Vec::new();
    for row in PULLERS.scan(rows, (), None, usize::MAX)? {
        if let Some(key) = row.try_key() {
            pullers.push(PullerRow { key, counts: row.value()? });
        }
    }
    Ok(pullers)
}

fn search(rows: &dyn Rows, query: PullersQuery) -> Result<PullersPage, RowsError> {
    let query = PullersQuery { to: Timestamp(u64::MAX), now: read::counters(rows)?.now, ..query };
    let AnyAnswer::Pullers(page) = query::run(rows, &AnyQuery::Pullers(query), Revision(0))? else { panic!() };
    assert!(!page.is_migrating && !page.is_cut, "{page:?}");
    Ok(page)
}

fn migrate_and_search(rows: &mut dyn RowsMut) -> Result<(), RowsError> {
    let pullers = stored_pullers(rows)?;
    assert!(!pullers.is_empty());
    let proposal = Proposal { at: read::counters(rows)?.now, command: Command::MigrateRecords };
    while apply(rows, &proposal, Revision(0))?.outcome.unwrap() != (Outcome::RecordsMigrated { is_complete: true }) {}
    assert_eq!(stored_pullers(rows)?, []);

    for puller in &pullers {
        let PullerRow { key, .. } = puller;
        let by_digest = PullersQuery { digests: vec![key.digest], ..PullersQuery::default() };
        let by_name = PullersQuery {
            repositories: vec![key.repository.clone()],
            tag: key.tag.clone(),
            ..PullersQuery::default()
        };
        for query in [by_digest, by_name] {
            let page = search(rows, query)?;
            // A platform is listed as its index.
            let is_same = |row: &PullerRow| row == puller || (key.tag.is_none() && row.key.account == key.account);
            assert!(page.rows.iter().chain(&page.refusals).any(is_same), "{puller:?} is not in {page:?}");
        }
    }

    // Only the worker has pulled the scanned image, so a client follows now.
    let scan = FINDINGS.first(rows, (), None)?.unwrap();
    let (run, finding) = (CHECKS.get(rows, scan.key()?)?.unwrap(), scan.value()?.findings.remove(0).id);
    let pull = StatisticsRow {
        series: Series::Digests,
        registry: Some(run.registry),
        upstream: Some(run.upstream),
        repository: Some(run.repository),
        digest: Some(run.digest),
        account: Some("token:late".to_owned()),
        ..StatisticsRow::default()
    };
    apply(rows, &Proposal { command: Command::RecordStatistics(vec![pull]), ..proposal }, Revision(0))?;

    let page = search(rows, PullersQuery { finding: Some(finding), ..PullersQuery::default() })?;
    assert!(page.rows.iter().any(|row| row.key.account == "token:late"), "{page:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn who_pulled_and_the_findings_are_migrated() {
    for release in recorded_releases().iter().filter(|release| !is_at_least(release, "0.3")) {
        let env = unpacked(release).await;
        fill::edit(&env.data("node"), migrate_and_search).unwrap();
    }
}

fn marks(rows: &dyn Rows) -> Result<MarksView, RowsError> {
    let AnyAnswer::Marks(marks) = query::run(rows, &AnyQuery::Marks(MarksQuery), Revision(0))? else { panic!() };
    Ok(marks)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_gateway_is_known() {
    for release in recorded_releases() {
        let env = unpacked(&release).await;
        fill::edit(&env.data("node"), |rows| {
            let lost = marks(rows)?.lost_gateways;
            assert!(lost.iter().any(|lost| lost.gateway == "lost" && !lost.is_accounted_for), "{lost:?}");
            Ok(())
        })
        .unwrap();
    }
}

/// Runs `check` on the rows of each release since 0.3.
async fn with_rows_since_0_3(check: fn(&dyn Rows) -> Result<(), RowsError>) {
    let mut releases = recorded_releases();
    releases.retain(|release| is_at_least(release, "0.3"));
    assert!(!releases.is_empty());

    for release in releases {
        let env = unpacked(&release).await;
        fill::edit(&env.data("node"), |rows| check(rows)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_pulled_is_found_by_tag_digest_and_finding() {
    with_rows_since_0_3(|rows| {
        let checked = vec!["checked".parse().unwrap()];
        let platform = index().images()[0].digest().parse().unwrap();
        let by_tag = PullersQuery { repositories: checked, tag: TAG.parse().ok(), ..PullersQuery::default() };
        let by_platform = PullersQuery { digests: vec![platform], ..PullersQuery::default() };
        let by_finding = PullersQuery { finding: Some("CVE-2027-1".to_owned()), ..PullersQuery::default() };
        for query in [by_tag, by_platform, by_finding.clone()] {
            let page = search(rows, query)?;
            assert!(page.rows.iter().any(|row| row.key.account == "token:runner"), "{page:?}");
        }

        let scans = search(rows, by_finding)?.scans.unwrap();
        assert!(scans.unscanned > 0 && scans.images == scans.unscanned + 1, "only one image was scanned: {scans:?}");

        let denied = PullersQuery { repositories: vec!["denied".parse().unwrap()], ..PullersQuery::default() };
        let page = search(rows, denied)?;
        assert!(page.rows.is_empty() && page.refusals.len() == 1, "{page:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_platforms_in_use_are_read() {
    with_rows_since_0_3(|rows| {
        let pulls = PLATFORMS.get(rows, (GroupId::COMPANY, &FullName::from_stored("old.example/checked")))?.unwrap();
        let names: Vec<_> = pulls.platforms.iter().map(|platform| &platform.name).collect();
        assert_eq!(names, ["linux/amd64"]);
        assert!(pulls.last_pulled_at().is_some());
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_marks_tell_of_a_restore_and_of_a_run_that_has_not_ended() {
    with_rows_since_0_3(|rows| {
        let marks = marks(rows)?;
        assert!(marks.history.gaps.iter().any(|gap| gap.cause == GapCause::Restore), "{marks:?}");
        assert!(marks.runs.iter().any(|run| run.is_settled && Some(run.counted) >= run.ended_at), "{marks:?}");
        assert!(marks.runs.iter().any(|run| run.ended_at.is_none()), "{marks:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sources_agree_with_their_order_and_their_count() {
    with_rows_since_0_3(|rows| {
        assert!(SOURCE_DERIVATION.get(rows, ())?.unwrap().is_complete);

        let sources = SOURCES.scan(rows, (), None, usize::MAX)?;
        for row in &sources {
            let ((registry, name), source) = (row.key()?, row.value()?);
            assert!(SOURCE_ORDER.contains(rows, (registry, source.is_private, source.used_on, &name))?, "{source:?}");
        }
        let counts: Vec<_> = SOURCE_COUNTS.values(rows, ())?.iter().map(|count| count.sources).collect();
        assert_eq!(counts, [sources.len() as u64]);
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_binds_other_groups_is_read() {
    with_rows_since_0_3(|rows| {
        assert!(read::counters(rows)?.company_binds_groups);

        let upstreams = read::configuration(rows, Revision(0))?.upstreams;
        let mirror = upstreams.iter().find(|upstream| upstream.settings.name == "mirror.example").unwrap();
        assert!(mirror.settings.approved.name);

        let states = CHECK_STATES.values(rows, ())?;
        assert!(states.iter().any(|state| state.shared.is_some()), "{states:?}");
        assert!(states.iter().any(|state| state.has_revoked_worker), "{states:?}");
        Ok(())
    })
    .await;
}
