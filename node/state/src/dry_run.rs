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
    TableId::SignInRules,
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
        last_sign_in_rule: DRY_RUN_IDS,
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
