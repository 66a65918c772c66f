//! Checks the results of the first server against the thresholds, and compares them with those of the other servers.

use roadstead_loadtest::puller::Quantiles;
use roadstead_synthetic::registry::Bandwidth;

use super::format::{bytes, counted, millis, number};
use super::results::{Cost, LoadResult, Measurement};

/// The report warns of an overloaded load generator only if the overload lasted for more than this fraction of the
/// test. A shorter overload hardly changes the result.
const BUSY_PART: f64 = 0.1;

pub(super) fn missed_thresholds(loads: &[LoadResult]) -> Vec<String> {
    let mut missed = Vec::new();
    for result in loads {
        let (load, unit) = (&result.load, result.unit());
        let Measurement { completed, failed, rate, latency_ms, .. } = result.servers[0];
        let mut miss = |text: String| {
            missed.push(if loads.len() > 1 { format!("“{}”: {text}.", load.name) } else { text + "." })
        };

        let all = (completed + failed) as f64;
        if all == 0.0 {
            miss(format!("No {unit} were made"));
        } else if 100.0 * failed as f64 > load.max_failed_percent * all {
            miss(format!("{} of {} {unit} failed", number(failed as f64), number(all)));
        }

        let limit = load.max_p99.map(|limit| limit.0.as_secs_f64() * 1000.0);
        if let Some(limit) = limit
            && let Some(latency) = latency_ms
            && latency.p99.unwrap_or(latency.max) > limit
        {
            miss(format!("{}, which exceeds the limit of {}", tail(latency), millis(limit)));
        }

        if let Some(limit) = load.min_rate
            && rate < limit
        {
            miss(format!("The rate was {} {unit} per second, below the required {}", number(rate), number(limit)));
        }
    }
    missed
}

/// Says how many pulls failed and, if the test passed, which latency limit it met.
pub(super) fn summary(loads: &[LoadResult], passed: bool) -> String {
    let failed: u64 = loads.iter().map(|load| load.servers[0].failed).sum();
    let all = failed + loads.iter().map(|load| load.servers[0].completed).sum::<u64>();
    let (failed, unit) = (if failed == 0 { "None".to_owned() } else { number(failed as f64) }, loads[0].unit());

    let limit = match loads.iter().filter_map(|result| result.load.max_p99).collect::<Vec<_>>()[..] {
        _ if !passed => String::new(),
        [] => " No latency limit was set.".to_owned(),
        [limit] if loads.len() == 1 => {
            let has_p99 = loads[0].servers[0].latency_ms.is_some_and(|latency| latency.p99.is_some());
            let statistic = if has_p99 { "p99" } else { "maximum" };
            format!(" The limit on the {statistic} latency was {}.", millis(limit.0.as_secs_f64() * 1000.0))
        }
        _ => " All latency limits were met.".to_owned(),
    };

    let source =
        if rival(&loads[0]).is_some() { format!(" from {}", loads[0].servers[0].server) } else { String::new() };
    format!("{failed} of the {}{source} failed.{limit}", counted(all, unit))
}

/// The results of the second server under test, with which the first is compared. `None` if only one server was tested.
/// The baseline run, which pulls directly from the upstream, does not count as a server.
fn rival(result: &LoadResult) -> Option<&Measurement> {
    result.servers.get(1).filter(|second| !second.is_baseline)
}

fn tail(latency: Quantiles) -> String {
    match latency.p99 {
        Some(p99) => format!("The p99 latency was {}", millis(p99)),
        None => format!("The slowest took {}", millis(latency.max)),
    }
}

/// Describes the load that a server was actually under. The concurrency can be far below the number of runners
/// (simulated clients), because they pause between pulls.
fn reached(loads: &[LoadResult], server: usize) -> String {
    let measured = || loads.iter().map(|load| &load.servers[server]);
    let unit =
        if loads.iter().all(|load| load.unit() == loads[0].unit()) { loads[0].unit() } else { "pulls and requests" };
    let completed = counted(measured().map(|load| load.completed).sum(), unit);
    let slowest = measured().filter_map(|load| load.latency_ms).max_by(|left, right| left.max.total_cmp(&right.max));
    let Some(latency) = slowest else { return completed + "." };
    if loads.len() > 1 {
        return format!("{completed} across {} loads. The slowest took {}.", loads.len(), millis(latency.max));
    }

    let Measurement { seconds, concurrency, .. } = loads[0].servers[server];
    format!(
        "{completed} in {}, with an average concurrency of {}. {}.",
        millis(seconds * 1000.0),
        number(concurrency),
        tail(latency)
    )
}

/// The report's sentences about the baseline run, in which the clients pull directly from the upstream without a cache.
/// They also state `link`, the simulated bandwidth of the upstream. Empty if there was no baseline run.
pub(super) fn without_a_cache(loads: &[LoadResult], link: Bandwidth, passed: bool) -> Vec<String> {
    if !has_baseline(loads) {
        return Vec::new();
    }

    let failed = match loads.iter().map(|load| load.servers[1].failed).sum::<u64>() {
        0 => String::new(),
        failed => format!(" Another {} failed.", number(failed as f64)),
    };
    let costs = |server: usize| loads.iter().flat_map(move |load| &load.servers[server].cost);
    let link = match (link.total, link.per_connection) {
        (Some(total), _) => format!("The scenario limits the upstream to {}/s.", bytes(total as f64)),
        (None, Some(per_connection)) => {
            format!("The scenario limits the upstream to {}/s per connection.", bytes(per_connection as f64))
        }
        (None, None) => "The upstream runs inside the driver, so it is faster than a real one.".to_owned(),
    };

    let was_busy =
        costs(1).any(|cost| cost.driver_busy_seconds.max(cost.machine_busy_seconds) as f64 > BUSY_PART * cost.seconds);
    let busy = if was_busy { " The driver’s machine was saturated." } else { "" };

    // The saving is the headline, unless the test has failed.
    let first = if passed { Some(format!("Passed. With the cache: {}", reached(loads, 0))) } else { saving(loads) };
    first.into_iter().chain([format!("Without a cache: {}{failed}{busy} {link}", reached(loads, 1))]).collect()
}

fn upstream_bytes(loads: &[LoadResult], server: usize) -> f64 {
    loads.iter().filter_map(|load| load.servers[server].cost.as_ref()?.upstream_bytes).sum::<u64>() as f64
}

fn completed(loads: &[LoadResult], server: usize) -> u64 {
    loads.iter().map(|load| load.servers[server].completed).sum()
}

fn has_baseline(loads: &[LoadResult]) -> bool {
    loads[0].servers.get(1).is_some_and(|second| second.is_baseline && second.cost.is_some())
}

/// The traffic of the upstream with and without the cache. Two runs of the same duration complete different numbers of
/// pulls, which are then both named. `None` if there was no baseline run.
fn saving(loads: &[LoadResult]) -> Option<String> {
    let [with, without] = has_baseline(loads).then(|| [0, 1].map(|server| bytes(upstream_bytes(loads, server))))?;
    let [pulls, direct_pulls] = [0, 1].map(|server| counted(completed(loads, server), loads[0].unit()));
    let cache = if loads.iter().any(|result| result.load.warm) { "the warmed cache" } else { "the cache" };
    Some(if pulls == direct_pulls {
        format!("With {cache}, the upstream sent {with} instead of {without} for {pulls}.")
    } else {
        format!("With {cache}, the upstream sent {with} for {pulls}, instead of {without} for {direct_pulls}.")
    })
}

pub(super) fn headline(loads: &[LoadResult]) -> String {
    let (result, first) = (&loads[0], &loads[0].servers[0]);
    let name = &first.server;
    let Some(second) = rival(result) else {
        return saving(loads).unwrap_or_else(|| format!("Passed. {name} completed {}", reached(loads, 0)));
    };

    let failed_loads = |server: usize| loads.iter().filter(|load| load.servers[server].failed > 0).count();
    if let Some(worst) = (1..result.servers.len())
        .max_by_key(|other| failed_loads(*other))
        .filter(|worst| failed_loads(*worst) > failed_loads(0))
    {
        let other = &result.servers[worst].server;
        return format!(
            "Pulls failed in {} of {} loads with {name}, and in {} with {other}.",
            failed_loads(0),
            loads.len(),
            failed_loads(worst)
        );
    }

    let range = |measured: &Measurement| {
        let rounds = if result.is_unpaced() { &measured.rate_by_round } else { &measured.median_ms_by_round };
        (rounds.iter().copied().fold(f64::MAX, f64::min), rounds.iter().copied().fold(0.0, f64::max))
    };
    let (other, load) = (&second.server, &result.load.name);
    match (result.factor(second), range(first), range(second)) {
        (None, ..) => format!("Only {name} was measured."),
        (Some(factor), ours, theirs) if (ours.0 <= theirs.1 && theirs.0 <= ours.1) || (factor - 1.0).abs() < 0.05 => {
            format!("“{load}”: {name} is about as fast as {other}.")
        }
        (Some(factor), ..) if factor > 1.0 => format!("“{load}”: {name} is {factor:.1} times as fast as {other}."),
        (Some(factor), ..) => format!("“{load}”: {other} is {:.1} times as fast as {name}.", 1.0 / factor),
    }
}

pub(super) fn driver_limit(loads: &[LoadResult]) -> Option<String> {
    let was_busy = |seconds: fn(&Cost) -> u64| {
        let is_busy = |cost: &Cost| seconds(cost) as f64 > BUSY_PART * cost.seconds;
        let busy = loads.iter().filter(|load| {
            load.servers.iter().filter(|server| !server.is_baseline).flat_map(|server| &server.cost).any(is_busy)
        });
        let names: Vec<_> = busy.map(|result| format!("“{}”", result.load.name)).collect();
        (!names.is_empty()).then(|| if names.len() > 3 { format!("{} loads", names.len()) } else { names.join(", ") })
    };

    if let Some(loads) = was_busy(|cost| cost.driver_busy_seconds) {
        return Some(format!(
            "In {loads}, the bottleneck was the driver rather than the server. Add drivers (--drivers), or use \
             --no-verify."
        ));
    }

    let loads = was_busy(|cost| cost.machine_busy_seconds)?;
    Some(format!(
        "In {loads}, the driver’s machine had no idle CPU, so the server may be faster than shown. Repeat the \
         test with the driver on a dedicated machine."
    ))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use roadstead_loadtest::driver::Sample;
    use roadstead_loadtest::driver::scenario::Load;
    use roadstead_loadtest::driver::units::Span;
    use roadstead_loadtest::puller::Tally;

    use super::*;

    /// Each server has rounds of one second, with this many pulls of 10 ms.
    fn measured(servers: &[&[u64]]) -> [LoadResult; 1] {
        let measure = |(name, rounds): (&str, &&[u64])| {
            let mut measurement = Measurement::default();
            measurement.server = name.to_owned();
            for pulls in *rounds {
                let mut tally = Tally { seconds: 1.0, ..Tally::default() };
                for _ in 0..*pulls {
                    tally.latencies.record(Duration::from_millis(10));
                }
                measurement.begin_round();
                measurement.add_second([&tally].into_iter());
            }
            measurement.finish();
            measurement
        };
        [LoadResult { load: Load::default(), servers: ["A", "B"].into_iter().zip(servers).map(measure).collect() }]
    }

    #[test]
    fn the_headline_has_the_load_that_was_reached_and_no_percentile_of_few_values() {
        for (pulls, expected) in [
            (99, "99 pulls in 1 s, with an average concurrency of 0.99. The slowest took 10.0 ms."),
            (100, "100 pulls in 1 s, with an average concurrency of 1.00. The p99 latency was 10.0 ms."),
        ] {
            assert_eq!(
                headline(&measured(&[&[pulls]])).replace('\u{a0}', " "),
                format!("Passed. A completed {expected}")
            );
        }
    }

    #[test]
    fn among_few_pulls_the_limit_applies_to_the_slowest() {
        let mut loads = measured(&[&[20]]);
        loads[0].load.max_p99 = Some(Span(Duration::from_millis(5)));
        assert_eq!(missed_thresholds(&loads), ["The slowest took 10.0\u{a0}ms, which exceeds the limit of 5\u{a0}ms."]);
    }

    #[test]
    fn a_difference_within_the_spread_is_none() {
        assert_eq!(headline(&measured(&[&[190, 190], &[100, 100]])), "“Pulls”: A is 1.9 times as fast as B.");
        assert_eq!(headline(&measured(&[&[100, 100], &[190, 190]])), "“Pulls”: B is 1.9 times as fast as A.");
        assert_eq!(headline(&measured(&[&[100, 280], &[100, 110]])), "“Pulls”: A is about as fast as B.");
    }

    #[test]
    fn a_busy_driver_is_named_as_the_limit() {
        for (driver_busy, machine_busy, expected) in
            [(0.9, 1.0, Some("the bottleneck was the driver")), (0.4, 1.0, Some("no idle CPU")), (0.4, 0.6, None)]
        {
            let mut loads = measured(&[&[1]]);
            let cost = loads[0].servers[0].cost.get_or_insert_default();
            cost.seconds = 1.0;
            cost.add_second(&[Sample::default(), Sample { driver_busy, machine_busy, ..Sample::default() }]);
            let said = driver_limit(&loads);
            assert_eq!(
                said.as_ref().map(|said| expected.is_some_and(|text| said.contains(text))),
                expected.map(|_| true),
                "{said:?}"
            );
        }
    }
}
