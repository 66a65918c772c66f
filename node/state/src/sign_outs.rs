//! Records the sessions of the web interface that were signed out. They are stored apart from the configuration, so
//! that a sign-out does not make every gateway reload the configuration.

use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::time::Timestamp;

use crate::rows::{Rows, RowsError};
use crate::table::{Empty, SIGN_OUTS, SignOutKey};
use crate::{ApplyError, Context};

/// The maximum number of signed-out web sessions that are stored for one token or person. Beyond it, the row of the
/// session that expires first is deleted. That session stays invalid: while the list is full, every session that
/// expires before all listed ones counts as signed out.
const SIGN_OUTS_OF_AN_OWNER_MAX: usize = 32;

pub(super) fn add(context: &mut Context<'_>, owner: &str, ends_at: Timestamp) -> Result<Outcome, ApplyError> {
    SIGN_OUTS.put(context.rows, SignOutKey { owner: owner.to_owned(), ends_at }, &Empty)?;

    let rows = SIGN_OUTS.scan(context.rows, (owner,), None, usize::MAX)?;
    if rows.len() > SIGN_OUTS_OF_AN_OWNER_MAX {
        let first_to_expire = &rows[0];
        SIGN_OUTS.delete(context.rows, first_to_expire)?;
    }

    Ok(Outcome::Done)
}

pub(super) fn contain(rows: &dyn Rows, owner: &str, ends_at: Timestamp) -> Result<bool, RowsError> {
    let session = SIGN_OUTS.key_bytes(SignOutKey { owner: owner.to_owned(), ends_at });
    let rows = SIGN_OUTS.scan(rows, (owner,), None, usize::MAX)?;
    if rows.iter().any(|row| row.key_bytes() == session) {
        return Ok(true);
    }

    let is_full = rows.len() == SIGN_OUTS_OF_AN_OWNER_MAX;
    Ok(is_full && rows.first().is_some_and(|first_to_expire| session.as_slice() < first_to_expire.key_bytes()))
}
