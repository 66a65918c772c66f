//! A digest is downloaded once, by one gateway, while that gateway runs, keeps its session, and can store the object.
//!
//! A further download from the first byte is allowed if the previous one failed: its gateway crashed, was isolated or
//! lost its session; the upstream interrupted it or sent wrong content; the bucket was down before the object was
//! stored. So is a download after an eviction, a purge or a restore, and after one whose result was not stored because the store
//! was full. Wrong clocks are no reason.
//!
//! A gateway for which the metadata takes no writes downloads for its own clients. Its download may repeat that of another gateway,
//! and be repeated by one, but the same gateway still downloads a digest only once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::history::{Ending, Event, EventKind};

/// How long a fault may have effects after its end: a session expires after 3 s, a new leader waits as long again, and
/// a call times out after 5 s.
const FAULT_EFFECT: Duration = Duration::from_secs(12);

struct Download<'a> {
    host: &'a str,
    began: Duration,
    first_get: u64,
    may_repeat: bool,
    /// Whether it began while its gateway got no leases.
    is_deferred: bool,
    /// Whether the whole body has arrived.
    has_ended: bool,
    is_recorded: bool,
}

/// Whether a fault may cause a further download.
fn allows_repetition(fault: &str) -> bool {
    let affects_gateway = fault.contains("gateway-") && !fault.starts_with("skew");
    affects_gateway || fault.starts_with("bucket down") || fault.starts_with("bucket up")
}

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let mut violations = Vec::new();
    // The last download of each digest by each gateway.
    let mut downloads: BTreeMap<(String, &str), Download<'_>> = BTreeMap::new();
    let mut gets = BTreeMap::new();
    let mut replaced = BTreeSet::new();
    let mut without_metadata = BTreeSet::new();
    let mut last_fault: Option<Duration> = None;
    let mut is_isolated = false;
    // The store is compared with the metadata only if it has a budget.
    let has_budget = events.iter().any(|event| matches!(event.kind, EventKind::FinalStore { .. }));
    for event in events {
        match &event.kind {
            EventKind::Fault(fault) if allows_repetition(fault) || (is_isolated && fault == "connect") => {
                is_isolated = fault != "connect" && (is_isolated || !fault.starts_with("bucket"));
                last_fault = Some(event.at);
                for download in downloads.values_mut() {
                    download.may_repeat = true;
                }
            }
            EventKind::Removed(_) | EventKind::Restored => {
                last_fault = Some(event.at);
                for download in downloads.values_mut() {
                    download.may_repeat = true;
                }
            }
            EventKind::SessionLost => {
                for of in downloads.values_mut().filter(|of| of.host == event.host) {
                    of.may_repeat = true;
                }
            }
            EventKind::MetadataOutage(true) => drop(without_metadata.insert(&event.host)),
            EventKind::MetadataOutage(false) | EventKind::Started(_) => drop(without_metadata.remove(&event.host)),
            EventKind::DownloadStarted { get, digest, from: 0 } => {
                let host = event.host.as_str();
                let key = (digest.to_string(), host);
                let after_fault = last_fault.is_some_and(|fault| event.at < fault + FAULT_EFFECT);
                let is_deferred = without_metadata.contains(&event.host);
                let forbids_another = |before: &&Download<'_>| {
                    let is_of_an_outage = before.host != host && (before.is_deferred || is_deferred);
                    let was_not_stored = has_budget && before.has_ended && !before.is_recorded;
                    !(before.may_repeat || after_fault || is_of_an_outage || was_not_stored)
                };
                let mut earlier =
                    downloads.iter().filter(|((digest, _), _)| *digest == key.0).map(|(_, before)| before);
                if let Some(Download { host, began, .. }) = earlier.find(forbids_another) {
                    let began = began.as_secs_f64();
                    violations.push(format!("{host} has been downloading the same digest since {began:.3}: {event}"));
                }
                gets.insert(*get, key.clone());
                let began = event.at;
                downloads.insert(
                    key,
                    Download {
                        host,
                        began,
                        first_get: *get,
                        may_repeat: after_fault,
                        is_deferred,
                        has_ended: false,
                        is_recorded: false,
                    },
                );
            }
            // The download continues in ranges, and closes its first connection.
            EventKind::DownloadStarted { get, digest, .. } => {
                let key = (digest.to_string(), event.host.as_str());
                replaced.extend(downloads.get(&key).map(|download| download.first_get));
                gets.insert(*get, key);
            }
            EventKind::DownloadEnded { get, ending: Ending::Cancelled, .. } if replaced.contains(get) => {}
            EventKind::DownloadEnded { get, ending: Ending::Whole, .. } => {
                if let Some(download) = gets.get(get).and_then(|key| downloads.get_mut(key)) {
                    download.has_ended = true;
                }
            }
            EventKind::CompleteRequested { key, .. } => {
                let recorded = downloads
                    .iter_mut()
                    .filter(|((digest, host), _)| *host == event.host && key.contains(digest.as_str()));
                for (_, download) in recorded {
                    download.is_recorded = true;
                }
            }
            EventKind::DownloadEnded { get, ending: Ending::Broken | Ending::Wrong | Ending::Cancelled, .. } => {
                if let Some(download) = gets.get(get).and_then(|key| downloads.get_mut(key)) {
                    download.may_repeat = true;
                }
            }
            _ => {}
        }
    }
    violations
}
