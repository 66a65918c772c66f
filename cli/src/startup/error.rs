//! What `serve`, `gateway` and `node` report if they fail although their settings are valid.

use std::fmt::Display;
use std::path::Path;

use anyhow::{Error, anyhow};
use roadstead_node::{Recovery, StartError};
use roadstead_proto::text::shell_word;

pub(crate) const GATEWAY_FAILED: &str = "the gateway cannot start";
pub(crate) const NODE_FAILED: &str = "cannot open the metadata";
pub(crate) const CLOSE_FAILED: &str = "the metadata was not closed cleanly; no acknowledged changes were lost";

/// The error for a single server whose node, in `directory`, did not start.
pub(crate) fn server_failed(error: StartError, directory: &Path) -> Error {
    let directory = directory.display();
    let replace = format!(
        "move {directory} elsewhere, and start again with --restore, or ROADSTEAD_RESTORE=newest. This restores the \
         newest backup, and loses the changes made since."
    );
    with_recovery(error, &replace)
}

/// The error for a member of a cluster that did not start.
pub(crate) fn member_failed(error: StartError, directory: &Path, id: u64, address: impl Display) -> Error {
    let directory = directory.display();
    let address = shell_word(address);
    let replace = format!(
        "run `roadstead cluster remove --node HOST:PORT --id {id}` against another node, empty {directory}, start \
         this node, and run `roadstead cluster add --node HOST:PORT --id {id} --address {address}`, with --learner \
         if it was one. If the other nodes have no quorum, use `roadstead cluster restore` instead."
    );
    with_recovery(error, &replace)
}

/// Adds the way back to an error about damaged files. `replace` says how to get a new data directory.
fn with_recovery(error: StartError, replace: &str) -> Error {
    let advice = match error.recovery() {
        None => return Error::new(error).context(NODE_FAILED),
        Some(Recovery::Replace) => format!("To recover, {replace}"),
        Some(Recovery::Rebuild(file)) => format!(
            "To recover, move {} elsewhere and start again, which rebuilds it from the other files. \
             If that is not possible, {replace}",
            file.display()
        ),
    };
    anyhow!("{NODE_FAILED}: {error}. {advice}")
}
