//! Builds the title of a load test report from the settings that the test ran with.

use roadstead_loadtest::driver::scenario::Load;

use super::format::{counted, millis, number};
use super::results::LoadResult;

pub(super) fn title(subject: &str, loads: &[LoadResult]) -> String {
    let subject = if subject.is_empty() { "Load test" } else { subject };
    if let [only] = loads {
        return format!("{subject}: {}", settings(only));
    }

    let most = loads.iter().map(|result| result.load.runners).max().unwrap_or_default();
    let up_to = if loads.iter().all(|result| result.load.runners == most) { "" } else { "up to " };
    format!("{subject}: {} loads with {up_to}{} each", loads.len(), counted(most, "runners"))
}

fn settings(result: &LoadResult) -> String {
    let Load { runners, rate, pulls, time, ramp, pause, .. } = result.load;
    let unit = result.unit();
    let [time, ramp, pause] = [time.unwrap_or_default(), ramp, pause]
        .map(|span| (!span.0.is_zero()).then(|| millis(span.0.as_secs_f64() * 1000.0)));

    let parts = [
        rate.map(|rate| format!("{} {unit} per second", number(rate))),
        // With a fixed rate of pulls, the number of simulated clients (`runners`) is only an upper limit on
        // concurrency.
        Some(format!("{}{}", if rate.is_some() { "at most " } else { "" }, counted(runners, "runners"))),
        pulls.map(|pulls| counted(pulls, unit)),
        time.map(|time| format!("for {time}")),
        ramp.map(|ramp| format!("ramp-up {ramp}")),
        if rate.is_none() { pause.map(|pause| format!("pauses of about {pause}")) } else { None },
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Describes the settings of a load in one line, for the HTML report.
pub(super) fn description(result: &LoadResult) -> String {
    let Load { name, client, warm, verify, .. } = &result.load;
    let client = format!("{client:?}").to_lowercase();
    let cache = if *warm { "warmed" } else { "not warmed" };
    let digests = if *verify { "verified" } else { "not verified" };
    format!("{name}: {}; {client} client, cache {cache}, digests {digests}", settings(result))
}
