//! Commands that a gateway examines on a copy of the configuration before it proposes them.

use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::command::{Command, Proposal};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{DRY_RUN_IDS, DryRun, DryRunQuery};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_proto::time::Timestamp;
use roadstead_state::rows::MemoryRows;
use roadstead_state::{apply, query};

fn create_group(path: &str, if_unchanged_since: Option<Revision>) -> Proposal {
    let command = Command::Within {
        quota: ConfigurationQuota { per_group: 10_000, total: 10_000 },
        open_shared_upstreams: false,
        if_unchanged_since,
        remembers_removals: true,
        keeps_cooldowns: true,
        searched_max: None,
        command: Box::new(Command::CreateGroup(path.parse().unwrap())),
    };
    Proposal { at: Timestamp(1), command }
}

fn dry_run(rows: &MemoryRows, proposals: Vec<Proposal>) -> DryRun {
    let answer = query::run(rows, &AnyQuery::DryRun(DryRunQuery(proposals)), Revision(7)).unwrap();
    let AnyAnswer::DryRun(result) = answer else { panic!("{answer:?}") };
    *result
}

#[test]
fn a_dry_run_builds_on_the_stored_rows_and_on_its_earlier_commands() {
    let mut rows = MemoryRows::default();
    apply(&mut rows, &create_group("a", None), Revision(7)).unwrap();

    let created = dry_run(&rows, vec![create_group("b", None), create_group("c", None)]);
    assert_eq!(created.outcome, Ok(Outcome::GroupCreated(GroupId(DRY_RUN_IDS + 2))));
    assert_eq!((created.configuration.groups.len(), created.configuration.revision), (3, Revision(7)));
    assert_eq!(dry_run(&rows, vec![create_group("a", None)]).outcome, Err(Refusal::PathTaken));
}

#[test]
fn a_command_is_refused_if_the_configuration_changed_after_it_was_examined() {
    let mut rows = MemoryRows::default();
    apply(&mut rows, &create_group("a", None), Revision(7)).unwrap();

    let outdated = apply(&mut rows, &create_group("b", Some(Revision(6))), Revision(8)).unwrap();
    assert_eq!(outdated.outcome, Err(Refusal::Changed));
    assert!(apply(&mut rows, &create_group("b", Some(Revision(7))), Revision(9)).unwrap().outcome.is_ok());
}
