//! Applies commands to a copy of the configuration, so that a gateway can examine their result before it proposes them.

use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::command::Proposal;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{DRY_RUN_IDS, DryRun};
use roadstead_proto::metadata::row::Counters;

use crate::rows::{MemoryRows, Rows, RowsError, RowsMut as _};
use crate::table::{COUNTERS, TableId};
use crate::{apply, read};

/// The tables that decide the outcome of a change that can have hazards.
const COPIED: [TableId; 10] = [
    TableId::Groups,
    TableId::Pins,
    TableId::Registries,
    TableId::Prefixes,
    TableId::Upstreams,
    TableId::Links,
    TableId::Tokens,
    TableId::IdentityProviders,
    TableId::ClaimRules,
    TableId::GitLab,
];

/// The result depends only on the configuration and the proposals. A caller can therefore repeat a dry run with one
/// more proposal, and gets the same IDs and times for the earlier ones.
pub(crate) fn run(rows: &dyn Rows, proposals: &[Proposal]) -> Result<DryRun, RowsError> {
    let mut copy = MemoryRows::default();
    for table in COPIED {
        for (key, value) in rows.scan(table, &[], None, usize::MAX)? {
            copy.put(table, &key, &value)?;
        }
    }

    let changed_at = read::counters(rows)?.configuration;
    let counters = Counters {
        last_group: DRY_RUN_IDS,
        last_registry: DRY_RUN_IDS,
        last_upstream: DRY_RUN_IDS,
        last_link: DRY_RUN_IDS,
        last_token: DRY_RUN_IDS,
        last_identity_provider: DRY_RUN_IDS,
        last_claim_rule: DRY_RUN_IDS,
        configuration: changed_at,
        ..Counters::default()
    };
    COUNTERS.put(&mut copy, (), &counters)?;

    let mut outcome = Ok(Outcome::Done);
    for (revision, proposal) in (changed_at.0 + 1..).zip(proposals) {
        outcome = apply(&mut copy, proposal, Revision(revision))?.outcome;
    }
    Ok(DryRun { configuration: read::configuration(&copy, changed_at)?, outcome })
}

#[cfg(test)]
mod tests {
    use roadstead_proto::configuration::ConfigurationQuota;
    use roadstead_proto::configuration::registry::GroupId;
    use roadstead_proto::metadata::command::Command;
    use roadstead_proto::metadata::refusal::Refusal;
    use roadstead_proto::time::Timestamp;

    use super::*;

    fn create_group(path: &str, if_unchanged_since: Option<Revision>) -> Proposal {
        let command = Command::Within {
            quota: ConfigurationQuota { per_group: 10_000, total: 10_000 },
            open_shared_upstreams: false,
            if_unchanged_since,
            command: Box::new(Command::CreateGroup(path.parse().unwrap())),
        };
        Proposal { at: Timestamp(1), command }
    }

    #[test]
    fn a_dry_run_builds_on_the_stored_rows_and_on_its_earlier_commands() {
        let mut rows = MemoryRows::default();
        apply(&mut rows, &create_group("a", None), Revision(7)).unwrap();

        let created = run(&rows, &[create_group("b", None), create_group("c", None)]).unwrap();
        assert_eq!(created.outcome, Ok(Outcome::GroupCreated(GroupId(DRY_RUN_IDS + 2))));
        assert_eq!((created.configuration.groups.len(), created.configuration.revision), (3, Revision(7)));
        assert_eq!(run(&rows, &[create_group("a", None)]).unwrap().outcome, Err(Refusal::PathTaken));
    }

    #[test]
    fn a_command_is_refused_if_the_configuration_changed_after_it_was_examined() {
        let mut rows = MemoryRows::default();
        apply(&mut rows, &create_group("a", None), Revision(7)).unwrap();

        let outdated = apply(&mut rows, &create_group("b", Some(Revision(6))), Revision(8)).unwrap();
        assert_eq!(outdated.outcome, Err(Refusal::Changed));
        assert!(apply(&mut rows, &create_group("b", Some(Revision(7))), Revision(9)).unwrap().outcome.is_ok());
    }
}
