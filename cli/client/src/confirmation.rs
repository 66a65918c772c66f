//! Reports the gateways that have not confirmed a recall or a revocation.

use anyhow::ensure;

use crate::error::Result;
use crate::output::joined;

/// Fails if some gateways have not confirmed a change.
pub(crate) fn ensure_confirmed(unconfirmed: &[String]) -> Result<()> {
    ensure!(
        unconfirmed.is_empty(),
        "the change was saved, but these gateways have not confirmed it: {}. If any of them is still running, it does \
         not apply the change until it reaches the leader again; keep clients away from it until then. To stop \
         counting one that is gone for good, run `roadstead cluster remove --gateway NAME`",
        joined(unconfirmed)
    );
    Ok(())
}
