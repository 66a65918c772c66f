//! Checks that the upstream sent everything once, except where faults force more. Pure.
//!
//! The bytes that the upstream handed to its connections are counted. A reset discards bytes that are still in the
//! sender's socket: they count as sent but never arrive, and have to be sent again. The check allows for them, at most
//! one socket buffer per reset answer.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::answers::{can_cause_failure, has_expiring_tokens};
use super::scenario::Scenario;
use crate::image::Image;
use crate::registry::{Effect, End, Kind, LoggedRequest};
use crate::storm::verdict::{Rule, Traffic, Verdict};

/// The largest send buffer of a socket (`tcp_wmem`), and hence the most that a reset can lose.
const SOCKET_BYTES: u64 = 4 * 1024 * 1024;
/// The most bytes that a stopped upstream has handed to a connection but not to the kernel.
const UNWRITTEN_BYTES: u64 = 1024 * 1024;
/// If a body is interrupted before this offset, possibly none of it has arrived.
const POSSIBLY_LOST: u64 = 64 * 1024;
/// How often the gateway resumes a download before it gives up (`FILL_RESUMES_MAX` in the gateway's limits).
const RESUMES_MAX: u64 = 10;
/// The range that the gateway requests to learn the size of a blob if `HEAD` does not state it.
const PROBE: &str = "bytes=0-0";

pub(super) fn judge_traffic(scenario: &Scenario, images: &[Image], requests: &[LoggedRequest], verdict: &mut Verdict) {
    let mut traffic = Traffic::default();
    let outage = scenario.has_outage();
    let blobs: BTreeMap<&str, u64> =
        images.iter().flat_map(Image::blobs).map(|blob| (blob.digest(), blob.size())).collect();
    for (digest, size) in blobs {
        let downloads: Vec<&LoggedRequest> =
            requests.iter().filter(|request| is_download_of(request, digest)).collect();
        let forced = check_blob(digest, size, &downloads, outage, separate_downloads(scenario, &downloads), verdict);
        traffic.content += size;
        traffic.forced += forced;
    }
    for (image, plan) in images.iter().zip(&scenario.images) {
        traffic.content += image.manifest().bytes().len() as u64;
        for reference in [plan.tag.as_str(), image.digest()] {
            check_manifest(&plan.repository, reference, requests, verdict);
        }
    }
    traffic.sent = requests.iter().map(|request| request.sent).sum();
    let limit = traffic.content + traffic.content / 10 + traffic.forced;
    if traffic.sent > limit {
        verdict.add(Rule::TooManyBytes, format!("{traffic:?}: the limit is {limit} bytes"));
    }
    verdict.summary.traffic = traffic;
}

fn is_download_of(request: &LoggedRequest, digest: &str) -> bool {
    matches!(request.kind, Kind::BlobGet | Kind::CdnGet) && request.reference.as_deref() == Some(digest)
}

/// Returns the bytes that faults allowed in addition to the size of the blob.
fn check_blob(
    digest: &str,
    size: u64,
    downloads: &[&LoggedRequest],
    outage: bool,
    separate: u64,
    verdict: &mut Verdict,
) -> u64 {
    let sent: u64 = downloads.iter().map(|request| request.sent).sum();
    let started = downloads.iter().filter(|request| has_content(request) && request.range.is_none()).count() as u64;
    let costs: Vec<FaultCost> = downloads.iter().map(|request| cost(request, size, outage)).collect();
    let interrupted = costs.iter().filter(|cost| cost.interrupts).count() as u64;
    let abandoned = interrupted / RESUMES_MAX;
    let forced = costs.iter().map(|cost| cost.bytes).sum::<u64>() + (abandoned + separate) * size;
    let restarts = costs.iter().filter(|cost| cost.restarts).count() as u64 + abandoned + separate;
    if started > 1 + restarts {
        let details = format!(
            "the download of {digest} was started {started} times, but faults explain only {restarts} restarts"
        );
        verdict.add(Rule::DownloadRestarted, format!("{details}: {downloads:?}"));
    }
    if sent > size + forced {
        let details =
            format!("{sent} bytes of {digest} were sent, but its size is {size} and faults explain only {forced} more");
        verdict.add(Rule::TooManyBytes, format!("{details}: {downloads:?}"));
    }
    forced
}

/// A repository downloads a blob itself if its probe fails, or finds another size than the running download has.
fn separate_downloads(scenario: &Scenario, downloads: &[&LoggedRequest]) -> u64 {
    let repositories: BTreeSet<&str> = downloads.iter().filter_map(|request| request.repository.as_deref()).collect();
    let confirms_nothing = |request: &&&LoggedRequest| match request.range.as_deref() {
        Some(PROBE) => request.status == Some(200) || request.effects.iter().any(can_cause_failure),
        _ => request.effects.iter().any(|effect| matches!(effect, Effect::WrongLength { .. })),
    };
    // These can fail a probe without an effect in its log entry.
    let is_disturbed = !scenario.events.is_empty()
        || has_expiring_tokens(scenario)
        || scenario.faults.iter().any(|fault| fault.kinds.contains(&Kind::Token) && can_cause_failure(&fault.effect));
    let failures = downloads.iter().filter(confirms_nothing).count() + usize::from(is_disturbed);
    (failures * repositories.len().saturating_sub(1)) as u64
}

/// The additional cost of a faulty answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct FaultCost {
    /// Bytes that have to be sent again.
    bytes: u64,
    /// The download has to restart from the beginning.
    restarts: bool,
    /// The download is interrupted here and resumed.
    interrupts: bool,
}

fn cost(request: &LoggedRequest, size: u64, outage: bool) -> FaultCost {
    if request.range.as_deref() == Some(PROBE) {
        return FaultCost { bytes: request.sent, ..FaultCost::default() };
    }
    let from = request.range.as_deref().and_then(first_byte).unwrap_or(0);
    if !has_content(request) {
        // The download has begun, and then the upstream answers that the blob does not exist, or sends something else.
        let is_denied = from > 0
            && matches!(request.status, Some(200 | 401 | 403 | 404))
            && request.effects.iter().any(can_cause_failure);
        // Content that is not the blob is accepted until the digest is verified, so all bytes after it are wasted.
        let is_garbage = request.status == Some(200) && request.effects.contains(&Effect::Garbage);
        let bytes = if is_garbage {
            size
        } else if is_denied {
            from
        } else {
            0
        };
        return FaultCost {
            bytes,
            restarts: is_denied || is_garbage,
            interrupts: request.effects.iter().any(can_cause_failure),
        };
    }
    let mut cost = FaultCost::default();
    if request.part.start < from {
        // The range was ignored, so earlier bytes are sent again.
        cost.bytes += request.sent.min(from - request.part.start);
    }
    if request.effects.iter().any(|effect| matches!(effect, Effect::Disconnect)) {
        return FaultCost { bytes: request.sent, restarts: true, interrupts: true };
    }
    if request.range.is_some() && request.effects.iter().any(|effect| matches!(effect, Effect::WrongRange { .. })) {
        // The gateway discards the answer, whatever it contains.
        return FaultCost { bytes: request.sent, restarts: false, interrupts: true };
    }
    if is_corrupt(request) || request.effects.iter().any(|effect| matches!(effect, Effect::WrongLength { .. })) {
        cost.bytes += size;
        cost.restarts = true;
    }
    let cut = request
        .effects
        .iter()
        .find(|effect| matches!(effect, Effect::Reset { .. } | Effect::Truncate { .. } | Effect::Hang { .. }));
    match cut {
        // The last bytes may not have been written when the connections were closed.
        None if outage && request.end == End::Whole => {
            cost.bytes += request.sent.min(UNWRITTEN_BYTES);
            cost.restarts |= request.sent < UNWRITTEN_BYTES;
        }
        _ if request.end != End::CutOff => {}
        Some(Effect::Reset { .. }) => {
            cost.bytes += request.sent.min(SOCKET_BYTES);
            cost.interrupts = true;
            cost.restarts |= request.sent < POSSIBLY_LOST;
        }
        Some(Effect::Truncate { .. }) => {
            cost.interrupts = true;
            // No byte has arrived, so there is nothing to resume.
            cost.restarts |= request.sent == 0;
        }
        _ if outage => {
            cost.bytes += request.sent.min(UNWRITTEN_BYTES);
            cost.interrupts = true;
            cost.restarts |= request.sent < UNWRITTEN_BYTES;
        }
        _ => {}
    }
    cost
}

fn has_content(request: &LoggedRequest) -> bool {
    matches!(request.status, Some(200 | 206)) && !request.effects.contains(&Effect::Garbage)
}

fn is_corrupt(request: &LoggedRequest) -> bool {
    let sent: Range<u64> = request.part.start..request.part.start + request.sent;
    let flipped = request.effects.iter().find_map(|effect| match effect {
        Effect::Corrupt { at } => Some(*at),
        _ => None,
    });
    flipped.is_some_and(|at| sent.contains(&at))
}

/// Parses the first byte of `bytes=<first>-`.
fn first_byte(range: &str) -> Option<u64> {
    range.strip_prefix("bytes=")?.split('-').next()?.parse().ok()
}

/// A manifest is requested only once after a good answer.
fn check_manifest(repository: &str, reference: &str, requests: &[LoggedRequest], verdict: &mut Verdict) {
    let good = |request: &&LoggedRequest| {
        request.kind == Kind::ManifestGet
            && request.repository.as_deref() == Some(repository)
            && request.reference.as_deref() == Some(reference)
            && has_content(request)
            && request.end == End::Whole
            && !request.effects.iter().any(can_cause_failure)
    };
    let count = requests.iter().filter(good).count();
    if count > 1 {
        let details = format!("the manifest {repository} {reference} was sent {count} times without a fault");
        verdict.add(Rule::TooManyBytes, details);
    }
}

#[cfg(test)]
#[path = "traffic_tests.rs"]
mod tests;
