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
pub(super) struct RunningRecord(watch::Sender<Vec<EntryRef>>, EntryRef);

impl RunningRecords {
    pub(super) fn begin(&self, entry: &EntryRef) -> RunningRecord {
        self.0.send_modify(|entries| entries.push(entry.clone()));
        RunningRecord(self.0.clone(), entry.clone())
    }

    pub fn contains(&self, entry: &EntryRef) -> bool {
        self.0.borrow().contains(entry)
    }

    pub async fn until_written(&self, entry: &EntryRef) {
        drop(tokio::time::timeout(WAIT_MAX, self.0.subscribe().wait_for(|entries| !entries.contains(entry))).await);
    }
}

impl Drop for RunningRecord {
    fn drop(&mut self) {
        self.0.send_modify(|entries| drop(entries.extract_if(.., |entry| *entry == self.1).next()));
    }
}
