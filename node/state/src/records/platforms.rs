//! Stores which platforms each group pulls from a repository.

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::facts::IN_USE;
use roadstead_proto::records::platforms::{PlatformPulls, PlatformsQuery, PulledPlatform};
use roadstead_proto::time::Timestamp;

use crate::rows::{Rows, RowsError};
use crate::table::{DIGEST_FACTS, PLATFORMS, Row};
use crate::{ApplyError, Context};

pub(crate) fn record(
    context: &mut Context<'_>,
    group: GroupId,
    name: &FullName,
    platforms: &[PulledPlatform],
) -> Result<Outcome, ApplyError> {
    context.ensure_group(group)?;

    // The clock of a gateway may be ahead, but a pull is never recorded in the future.
    let now = Some(context.counters.now);
    let mut pulls = PLATFORMS.get(context.rows, (group, name))?.unwrap_or_default();
    for pull in platforms.iter().filter(|pull| pull.has_valid_name()) {
        pulls.add(PulledPlatform {
            name: pull.name.clone(),
            pulled_at: pull.pulled_at.min(now),
            attestation_pulled_at: pull.attestation_pulled_at.min(now),
        });
    }

    PLATFORMS.put(context.rows, (group, name), &pulls)?;
    Ok(Outcome::Done)
}

pub(crate) fn read(rows: &dyn Rows, query: &PlatformsQuery) -> Result<PlatformPulls, RowsError> {
    Ok(PLATFORMS.get(rows, (query.group, &query.name))?.unwrap_or_default())
}

/// A row goes when none of its platforms is in use, or with the last facts of its repository. The limit on a group's
/// facts thus bounds these rows too.
pub(crate) fn is_obsolete(
    rows: &dyn Rows,
    row: &Row<(GroupId, FullName), PlatformPulls>,
    now: Timestamp,
) -> Result<bool, RowsError> {
    let (group, name) = row.key()?;
    let is_in_use = row.value()?.last_pulled_at().is_some_and(|at| now.since(at) <= IN_USE);
    Ok(!is_in_use || DIGEST_FACTS.first(rows, (group, &name), None)?.is_none())
}
