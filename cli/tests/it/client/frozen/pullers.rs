//! The records of who pulled, and the findings, survive their migration. They expire, so the test works on the rows, at the
//! time at which the release has left them.

use roadstead_node::testing::fill;
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::command::{Command, Proposal};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_proto::records::statistics::{PullerRow, PullersPage, PullersQuery, Series, StatisticsRow};
use roadstead_proto::time::Timestamp;
use roadstead_state::rows::{Rows, RowsError, RowsMut};
use roadstead_state::table::{CHECKS, FINDINGS, PULLERS};
use roadstead_state::{apply, query, read};
use roadstead_testkit::formats::recorded_releases;

use super::unpacked;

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
    for release in recorded_releases() {
        let env = unpacked(&release).await;
        fill::edit(&env.data("node"), migrate_and_search).unwrap();
    }
}
