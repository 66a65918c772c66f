//! Records the sessions of the web interface that were signed out. They are stored apart from the configuration, so
//! that a sign-out does not make every gateway reload the configuration.

use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::time::Timestamp;

use crate::rows::{Rows, RowsError};
use crate::table::{TableId, id_key};
use crate::{ApplyError, Context};

/// The maximum number of signed-out web sessions that are stored for one token or person. Beyond it, the row of the
/// session that expires first is deleted. That session stays invalid: while the list is full, every session that
/// expires before all listed ones counts as signed out.
const SIGN_OUTS_OF_AN_OWNER_MAX: usize = 32;

fn prefix(owner: &str) -> Vec<u8> {
    [owner.as_bytes(), &[0]].concat()
}

fn key(owner: &str, ends_at: Timestamp) -> Vec<u8> {
    [&prefix(owner)[..], &id_key(ends_at.0)].concat()
}

pub(super) fn add(context: &mut Context<'_>, owner: &str, ends_at: Timestamp) -> Result<Outcome, ApplyError> {
    context.rows.put(TableId::SignOuts, &key(owner, ends_at), &[])?;

    let rows = context.rows.scan(TableId::SignOuts, &prefix(owner), None, usize::MAX)?;
    if rows.len() > SIGN_OUTS_OF_AN_OWNER_MAX {
        let (first_to_expire, _) = &rows[0];
        context.rows.delete(TableId::SignOuts, first_to_expire)?;
    }

    Ok(Outcome::Done)
}

pub(super) fn contain(rows: &dyn Rows, owner: &str, ends_at: Timestamp) -> Result<bool, RowsError> {
    let session = key(owner, ends_at);
    let rows = rows.scan(TableId::SignOuts, &prefix(owner), None, usize::MAX)?;
    if rows.iter().any(|(key, _)| *key == session) {
        return Ok(true);
    }

    let is_full = rows.len() == SIGN_OUTS_OF_AN_OWNER_MAX;
    Ok(is_full && rows.first().is_some_and(|(first_to_expire, _)| session < *first_to_expire))
}
