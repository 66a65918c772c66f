//! Makes podman's `policy.json` refuse the hosts that podman cannot send to Roadstead, and undoes that.
//!
//! The policy belongs to the machine, and podman reads no drop-ins for it and accepts no comment in it. It is therefore
//! changed in place, and the change is recorded in a file beside it.

use std::io;
use std::path::{Path, PathBuf};

use roadstead_proto::text_file;
use serde_json::json;

use super::managed_files::{MARKER, ManagedFile};
use crate::runtimes::podman_policy::PolicyChange;
use crate::runtimes::{if_exists, read_json};

/// The file that records the change to `policy`, for as long as it is changed.
pub(super) fn record_of(policy: &Path) -> PathBuf {
    policy.with_added_extension("roadstead")
}

/// Whether there is a policy to change. Replacing a link would detach the policy from whatever maintains its target.
pub(super) fn is_editable(policy: &Path) -> bool {
    policy.is_file() && !policy.is_symlink()
}

/// The files that make `policy` refuse all images outside the `kept` scopes. Without `kept`, they undo an earlier change.
pub(super) fn files(policy: &Path, kept: Option<&[String]>) -> io::Result<Vec<ManagedFile>> {
    let record = record_of(policy);
    if !is_editable(policy) || (kept.is_none() && !record.exists()) {
        return Ok(Vec::new());
    }

    let current = if_exists(policy, text_file::SETTINGS.open(policy))?.unwrap_or_default();
    let mut content = match read_change(&record)? {
        Some(earlier) => earlier.undone(policy, &current)?,
        None => current.clone(),
    };

    let mut files = Vec::new();
    if let Some(kept) = kept
        && let Some(change) = PolicyChange::keeping_only(policy, &content, kept)?
    {
        content = change.applied(policy)?;
        files.push(ManagedFile::verbatim(record, format!("{:#}\n", json!({"//": MARKER, "change": change}))));
    }
    if content != current {
        files.push(ManagedFile::edited(policy.to_owned(), content)?);
    }
    Ok(files)
}

fn read_change(record: &Path) -> io::Result<Option<PolicyChange>> {
    let Some(stored) = read_json(record)? else { return Ok(None) };
    serde_json::from_value(stored["change"].clone()).map(Some).map_err(|error| {
        let message = format!("{}: {error}; restore the policy beside it, and delete this file", record.display());
        io::Error::new(io::ErrorKind::InvalidData, message)
    })
}
