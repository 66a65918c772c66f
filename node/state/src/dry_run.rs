//! Applies commands to a copy of the configuration, so that a gateway can examine their result before it proposes them.

use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::command::{Command, Proposal};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{DRY_RUN_IDS, DryRun};
use roadstead_proto::metadata::row::Counters;

use crate::configuration::size_limit;
use crate::rows::{MemoryRows, Rows, RowsError, RowsMut as _};
use crate::table::{ADMIN_TOKENS, COUNTERS, FORMER_SECRETS, REVOKED_SECRETS};
use crate::{apply, read};

/// The result depends only on the configuration and the proposals. It has every table of the configuration, because a
/// gateway compares it with the stored one, and would take whatever is missing for removed.
pub(crate) fn run(rows: &dyn Rows, proposals: &[Proposal]) -> Result<DryRun, RowsError> {
    let mut copy = MemoryRows::default();
    for table in size_limit::TABLES {
        for (key, value) in rows.scan(table, &[], None, usize::MAX)? {
            copy.put(table, &key, &value)?;
        }
    }

    for proposal in proposals {
        copy_secret(rows, &mut copy, &proposal.command)?;
    }

    let Counters { configuration: changed_at, company_binds_groups, .. } = read::counters(rows)?;
    COUNTERS.put(&mut copy, (), &Counters { company_binds_groups, ..counters(changed_at) })?;

    let mut outcome = Ok(Outcome::Done);
    for (revision, proposal) in (changed_at.0 + 1..).zip(proposals) {
        outcome = apply(&mut copy, proposal, Revision(revision))?.outcome;
    }
    Ok(DryRun { configuration: read::configuration(&copy, changed_at)?, outcome })
}

/// The counters with which a dry run begins.
pub(crate) fn counters(changed_at: Revision) -> Counters {
    Counters {
        last_group: DRY_RUN_IDS,
        last_registry: DRY_RUN_IDS,
        last_upstream: DRY_RUN_IDS,
        last_link: DRY_RUN_IDS,
        last_token: DRY_RUN_IDS,
        last_identity_provider: DRY_RUN_IDS,
        last_sign_in_rule: DRY_RUN_IDS,
        configuration: changed_at,
        company_binds_groups: true,
        ..Counters::default()
    }
}

/// Copies what is known about the secret of a new token. These tables can be too large to copy whole.
fn copy_secret(rows: &dyn Rows, copy: &mut MemoryRows, command: &Command) -> Result<(), RowsError> {
    match command {
        Command::Within { command, .. } => copy_secret(rows, copy, command),
        Command::CreateToken(create) => {
            let key = REVOKED_SECRETS.key_bytes(create.hash);
            for table in [REVOKED_SECRETS.id(), FORMER_SECRETS.id(), ADMIN_TOKENS.id()] {
                if let Some(value) = rows.get(table, &key)? {
                    copy.put(table, &key, &value)?;
                }
            }
            Ok(())
        }
        _ => Ok(()),
    }
}
