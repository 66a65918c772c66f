//! Lets a request wait until a tag or manifest that it has just fetched is in the metadata.

use std::time::Duration;

use roadstead_proto::cache::entry::EntryRef;
use tokio::sync::watch;

/// How long a request waits for a record. It takes milliseconds, unless the object store or the metadata fails.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The entries whose records are being written.
#[derive(Default)]
pub struct RunningRecords(watch::Sender<Vec<EntryRef>>);

/// Dropped when the record is written, or has failed.
pub(super) struct RunningRecord {
    entries: watch::Sender<Vec<EntryRef>>,
    entry: EntryRef,
}

impl RunningRecords {
    pub(super) fn begin(&self, entry: &EntryRef) -> RunningRecord {
        self.0.send_modify(|entries| entries.push(entry.clone()));
        RunningRecord { entries: self.0.clone(), entry: entry.clone() }
    }

    pub fn contains(&self, entry: &EntryRef) -> bool {
        self.0.borrow().contains(entry)
    }

    pub async fn until_written(&self, entry: &EntryRef) {
        let mut changes = self.0.subscribe();
        let written = changes.wait_for(|entries| !entries.contains(entry));
        drop(tokio::time::timeout(WAIT_MAX, written).await);
    }
}

impl Drop for RunningRecord {
    fn drop(&mut self) {
        self.entries.send_modify(|entries| {
            if let Some(index) = entries.iter().position(|entry| *entry == self.entry) {
                entries.remove(index);
            }
        });
    }
}
