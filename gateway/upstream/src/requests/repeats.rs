//! Decides whether a refused request is repeated before its client gets an error.
//!
//! Many refusals are over in a moment: GHCR asks for waits of a millisecond, and a load balancer answers 503 while one
//! server restarts. Clients such as containerd ride these out when they pull directly, by retrying at once. Through the
//! gateway their retries would meet a pause, or a 502 that they do not retry, so the gateway does it for them.

use std::time::Duration;

use crate::error::UpstreamFault;

/// The pause before the first repeat. It doubles with each further one.
const FIRST_REPEAT_PAUSE: Duration = Duration::from_millis(100);
/// The longest total of the pauses between the repeats of one request. It is shorter than the time after which other
/// gateways stop waiting for this one's manifest.
const REPEAT_PAUSES_MAX: Duration = Duration::from_millis(2500);
/// The repeats after a 429. They span 1.5 s, which outlasts a limit by the second.
const RATE_LIMIT_REPEATS: u32 = 4;
/// The repeats after a server error. They are few, because they add to the load of a server that is in trouble.
const SERVER_ERROR_REPEATS: u32 = 2;

/// How long to wait before a request is repeated, or `None` if `fault` is its result. The request has been repeated
/// `repeats` times so far, and has paused for `paused` in total.
pub(super) fn pause_before_repeat(fault: &UpstreamFault, repeats: u32, paused: Duration) -> Option<Duration> {
    let repeats_max = match fault {
        UpstreamFault::RateLimited { .. } => RATE_LIMIT_REPEATS,
        UpstreamFault::Status { status, .. } if matches!(status.as_u16(), 408 | 500 | 502..=504) => {
            SERVER_ERROR_REPEATS
        }
        _ => 0,
    };
    if repeats >= repeats_max {
        return None;
    }

    let backoff = FIRST_REPEAT_PAUSE * 2u32.pow(repeats);
    let pause = backoff.max(fault.retry_after().unwrap_or_default());
    (paused + pause <= REPEAT_PAUSES_MAX).then_some(pause)
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    #[test]
    fn passing_refusals_are_repeated_within_a_short_time() {
        for (status, retry_after, expected) in [
            (429, None, &[100, 200, 400, 800][..]),
            (429, Some(0), &[100, 200, 400, 800]),
            (429, Some(1), &[1000, 1000]),
            (429, Some(3), &[]),
            (503, None, &[100, 200]),
            (503, Some(2), &[2000]),
            (501, None, &[]),
            (403, None, &[]),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            let fault = UpstreamFault::of_status(status, retry_after.map(Duration::from_secs));

            let mut pauses = Vec::new();
            while let Some(pause) = pause_before_repeat(&fault, pauses.len() as u32, pauses.iter().sum()) {
                pauses.push(pause);
            }

            assert_eq!(
                pauses.iter().map(Duration::as_millis).collect::<Vec<_>>(),
                expected,
                "{status} {retry_after:?}"
            );
        }
    }
}
