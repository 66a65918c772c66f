//! Runs a scenario. A stage is a set of loads that run at the same time. In each round, every stage is run against each
//! server in turn.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use anyhow::{anyhow, bail, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use roadstead_loadtest::driver::images::ImageSet;
use roadstead_loadtest::driver::scenario::{Event, Load, Scenario};
use roadstead_loadtest::driver::units::Span;
use roadstead_loadtest::driver::{Job, Sample, Work};
use roadstead_loadtest::puller::{ClientKind, Tally};
use roadstead_synthetic::registry::{Change, Kind, Upstream};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::drivers::{Drivers, token_variable};
use super::report::{Cost, LoadResult, format};
use super::servers::{Server, read_monitor};

/// Seconds between two progress lines, if the output is not a terminal.
const LINE_SECONDS: u64 = 5;

/// The settings, in TOML, that return the synthetic upstream to normal. They undo any faults and limits that the
/// previous part of the test has set.
const RESET: &str = "faults = []\nquirks = []\nbandwidth = {}\nrelease = true\ndown = false";

pub(super) struct Plan {
    pub(super) scenario: Scenario,
    pub(super) servers: Vec<Server>,
    /// The images named on the command line. Empty if the test uses synthetic images.
    pub(super) images: Vec<String>,
    /// The `--on NAME=COMMAND` flags, as pairs of event name and shell command. The command runs when the scenario
    /// reaches the event with that name.
    pub(super) commands: Vec<(String, String)>,
    pub(super) rounds: u32,
    /// Serves the synthetic images.
    pub(super) upstream: Option<Upstream>,
}

impl Plan {
    /// Returns a warning for each scheduled event of the scenario that has no effect: it has no built-in action, and no
    /// `--on` command was given for it. Without the warning, the report could show a failover that never happened.
    pub(super) fn events_without_effect(&self) -> Vec<String> {
        let idle = self.scenario.events().filter(|event| {
            event.rebuild.is_none()
                && event.upstream.is_none()
                && self.commands.iter().all(|(name, _)| *name != event.name)
        });
        idle.map(|event| format!("The event “{}” had no effect, because it has no --on command.", event.name)).collect()
    }
}

/// One run of a stage (the loads that run at the same time) against one server.
struct Turn<'a> {
    plan: &'a Plan,
    loads: &'a [Load],
    server: &'a Server,
    position: usize,
    upstream: Option<&'a Upstream>,
    /// All versions of the synthetic images: the initial one, and one for each rebuild that the scenario schedules.
    versions: &'a [ImageSet],
    stop: &'a CancellationToken,
}

pub(super) async fn play(
    plan: &Plan,
    drivers: &mut Drivers,
    stop: &CancellationToken,
    results: &mut [LoadResult],
) -> anyhow::Result<()> {
    let Plan { scenario, servers, upstream, .. } = plan;
    let needs_new_images =
        scenario.loads.iter().any(|load| !load.warm) || scenario.events().any(|event| event.rebuild.is_some());

    let mut versions = vec![ImageSet::default()];
    for round in 0..plan.rounds {
        if let Some(upstream) = upstream
            && (round == 0 || needs_new_images)
        {
            eprintln!("Creating the synthetic images, to be served at {}", upstream.url());
            let seed = if needs_new_images { SystemTime::UNIX_EPOCH.elapsed()?.as_nanos() as u64 } else { 0 };
            let scenario = scenario.clone();
            versions = spawn_blocking(move || ImageSet::versions(&scenario, seed)).await?;
        }

        let mut first_load = 0;
        let mut first_version = 0;
        for loads in scenario.stages() {
            let rebuilds = loads.iter().flat_map(|load| &load.events).filter(|event| event.rebuild.is_some()).count();
            let versions = &versions[first_version..=first_version + rebuilds];
            for index in (0..servers.len()).map(|turn| (turn + round as usize) % servers.len()) {
                if stop.is_cancelled() {
                    return Ok(());
                }

                let turn = Turn {
                    plan,
                    loads,
                    server: &servers[index],
                    position: index,
                    upstream: upstream.as_ref(),
                    versions,
                    stop,
                };
                turn.prepare(drivers, round == 0 || needs_new_images).await?;
                turn.measure(drivers, round, &mut results[first_load..][..loads.len()]).await?;
            }

            first_load += loads.len();
            first_version += rebuilds;
        }
    }
    Ok(())
}

impl Turn<'_> {
    fn events(&self) -> impl Iterator<Item = &Event> {
        self.loads.iter().flat_map(|load| &load.events)
    }

    fn job(&self, loads: impl Iterator<Item = Load>, rebuilds: usize) -> Job {
        let times: Vec<Span> =
            self.events().filter(|event| event.rebuild.is_some()).map(|event| event.at).take(rebuilds).collect();
        let tag =
            |version: &ImageSet| if self.upstream.is_some() { format!(":{}", version.tag) } else { String::new() };
        let work = loads.map(|load| match self.upstream {
            Some(_) => Work { images: self.versions[0].repositories(&load.images), load },
            None => Work { images: self.plan.images.clone(), load },
        });

        let mut replaced = HashMap::new();
        for (at, [earlier, later]) in times.iter().copied().zip(self.versions.array_windows()) {
            replaced.extend(earlier.replaced_by(later).into_iter().map(|digest| (digest, at)));
        }

        Job {
            servers: self
                .plan
                .servers
                .iter()
                .filter(|server| !server.is_baseline)
                .map(|server| server.name.clone())
                .collect(),
            server: self.position,
            prefixes: self.server.prefixes.clone(),
            work: work.collect(),
            replaced,
            tags: std::iter::once(Span::default()).chain(times).zip(self.versions.iter().map(tag)).collect(),
            ..Job::default()
        }
    }

    /// Prepares a measurement: resets the synthetic upstream, and warms the cache. For each load (a group of simulated
    /// clients) with `warm` set, the images are pulled through every address of the server.
    async fn prepare(&self, drivers: &mut Drivers, is_cold: bool) -> anyhow::Result<()> {
        if let Some(upstream) = self.upstream {
            // A scenario may rebuild its images during the test. All versions are pushed in advance, because another
            // load-generating machine may request a new tag slightly early. The oldest version is pushed last, so that
            // a tag shared by several versions starts at the oldest.
            for version in self.versions.iter().rev() {
                version.push(upstream);
            }
            upstream.change(toml::from_str::<Change>(RESET)?).await?;
            upstream.change(self.plan.scenario.upstream.clone()).await?;
        }

        let name = "Warming the cache".to_owned();
        let runners = self.server.prefixes.len() as u64;
        let warm: Vec<_> = self.loads.iter().filter(|load| load.warm && is_cold).collect();
        if warm.is_empty() || self.server.is_baseline {
            return Ok(());
        }

        let wants_all = warm.iter().any(|load| load.images.is_empty());
        let images = if wants_all { Vec::new() } else { warm.iter().flat_map(|load| load.images.clone()).collect() };
        // containerd pulls everything that the other clients request, except for Docker 29's attestations and referrers.
        let wants_attestations = warm.iter().any(|load| load.client == ClientKind::Docker29);
        let client = if wants_attestations { ClientKind::Docker29 } else { ClientKind::Containerd };

        let warm_up = Load { name, client, runners, images, verify: warm[0].verify, ..Load::default() };
        let job = self.job([warm_up].into_iter(), 0);
        let mut display = LiveDisplay::new(&job, String::new());
        drivers.play(Job { is_warm_up: true, ..job }, self.stop, |samples| display.show(samples)).await?;

        let Some(reason) = display.total.failures.keys().next() else {
            self.stop.run_until_cancelled(tokio::time::sleep(warm[0].settle.0)).await;
            return Ok(());
        };

        let advice = match self.upstream {
            _ if reason.contains(" 401 ") || reason.contains(" 403 ") => {
                format!("Set {} to a token that can pull, or to USER:PASSWORD.", token_variable(self.position))
            }
            Some(upstream) if !reason.contains("incomplete response") => {
                format!(
                    "The server must use the synthetic upstream at {} as its upstream, and be able to reach it \
                     (--upstream-listen).",
                    upstream.url()
                )
            }
            _ => "Check the address and the image names. If the server uses TLS, also check --ca.".to_owned(),
        };
        bail!("cannot warm the cache at {}: {reason}\n{advice}", self.server.prefixes.join(", "))
    }

    async fn measure(&self, drivers: &mut Drivers, round: u32, results: &mut [LoadResult]) -> anyhow::Result<()> {
        let server = self.position;
        let mut versions = self.versions[1..].iter();
        for event in self.events().filter(|event| event.at.0.is_zero()) {
            self.apply(event, &mut versions).await?;
        }

        let client = drivers.access.access(server)?.client();
        let mut readings = vec![None; self.server.monitors.len()];
        self.read_monitors(&client, &mut readings, &mut Cost::default()).await;
        if let Some(upstream) = self.upstream {
            upstream.reset_counters();
        }

        let job = self.job(self.loads.iter().cloned(), usize::MAX);
        let of_rounds =
            if self.plan.rounds > 1 { format!(", round {} of {}", round + 1, self.plan.rounds) } else { String::new() };
        let mut display = LiveDisplay::new(
            &job,
            if self.plan.servers.len() > 1 { format!(", {}{of_rounds}", self.server.name) } else { of_rounds },
        );
        let mut of_drivers = Cost::default();
        let mut cost = Cost::default();
        for result in results.iter_mut() {
            result.servers[server].begin_round();
        }

        let began = Instant::now();
        let pulls = drivers.play(job, self.stop, |samples| {
            display.show(samples);
            of_drivers.add_second(samples);
            for (load, result) in results.iter_mut().enumerate() {
                result.servers[server].add_second(samples.iter().filter_map(|sample| sample.tallies.get(load)));
            }
        });

        let mut later = self.events().filter(|event| !event.at.0.is_zero()).peekable();
        let events = async {
            while let Some(event) = later.peek().copied() {
                sleep_until(began + event.at.0).await;
                later.next();
                self.apply(event, &mut versions).await?;
            }
            std::future::pending::<anyhow::Result<()>>().await
        };
        let monitors = async {
            loop {
                sleep(Duration::from_secs(1)).await;
                self.read_monitors(&client, &mut readings, &mut cost).await;
            }
        };

        tokio::select! {
            ended = pulls => ended?,
            failed = events => failed?,
            never = monitors => never,
        }

        self.read_monitors(&client, &mut readings, &mut cost).await;
        if let Some(counters) = self.upstream.map(|upstream| upstream.counters()) {
            (cost.upstream_bytes, cost.upstream_requests) = (Some(counters.bytes()), Some(counters.total()));
            cost.upstream_manifest_gets = Some(counters.of(Kind::ManifestGet));
        }
        cost.seconds = began.elapsed().as_secs_f64();
        cost.pulls = display.total.latencies.count();

        let total = results[0].servers[server].cost.get_or_insert_default();
        total.add(&of_drivers);
        total.add(&cost);

        if let Some(event) = later.next()
            && !self.server.is_baseline
        {
            return Err(anyhow!("the load ended before the event “{}” could happen", event.name));
        }
        Ok(())
    }

    async fn apply(&self, event: &Event, versions: &mut std::slice::Iter<'_, ImageSet>) -> anyhow::Result<()> {
        if !event.name.is_empty() {
            eprintln!("Event: {}", event.name);
        }

        if let Some(upstream) = self.upstream {
            if event.rebuild.is_some()
                && let Some(version) = versions.next()
            {
                version.push(upstream);
            }
            upstream.change(event.upstream.clone().unwrap_or_default()).await?;
        }

        // The baseline run pulls directly from the upstream, so it has no server under test. The `--on` shell commands
        // act on that server, and are therefore skipped.
        if self.server.is_baseline {
            return Ok(());
        }

        for (name, command) in self.plan.commands.iter().filter(|(name, _)| *name == event.name) {
            let mut shell = std::process::Command::new("sh");
            shell.args(["-c", command]).stdout(std::io::stderr());
            let status = spawn_blocking(move || shell.status()).await??;
            ensure!(status.success(), "the command for the event “{name}” failed: {status}");
        }
        Ok(())
    }

    /// Adds to `cost` the CPU time that the server's processes have used since the last call. `readings` holds the
    /// previous CPU time of each process, and is updated. An unreachable process is skipped, and a restarted one is
    /// counted from zero.
    async fn read_monitors(&self, client: &reqwest::Client, readings: &mut [Option<f64>], cost: &mut Cost) {
        let read =
            futures::future::join_all(self.server.monitors.iter().map(|monitor| read_monitor(client, monitor))).await;

        let mut memory = None;
        for (last, (seconds, resident)) in
            readings.iter_mut().zip(read).filter_map(|(last, read)| Some((last, read.ok()?)))
        {
            let before = last.replace(seconds).filter(|before| *before <= seconds).unwrap_or_default();
            *cost.server_processor_seconds.get_or_insert_default() += seconds - before;
            *memory.get_or_insert(0) += resident;
        }
        cost.server_memory_bytes = cost.server_memory_bytes.max(memory);
    }
}

/// Shows progress on standard error: a bar on a terminal, and otherwise a line every few seconds.
struct LiveDisplay {
    bar: ProgressBar,
    /// The duration of the job in seconds. If it is `None`, progress is measured against `pulls`.
    time: Option<u64>,
    pulls: u64,
    seconds: u64,
    total: Tally,
    /// The counts since the last progress line.
    recent: Tally,
    recent_since: Instant,
}

impl LiveDisplay {
    fn new(job: &Job, detail: String) -> Self {
        let names: Vec<_> = job.work.iter().map(|work| work.load.name.as_str()).collect();
        eprintln!("{}{detail}", names.join(" + "));

        let time = job.work.iter().filter_map(|work| work.load.time).map(|time| time.0.as_secs().max(1)).max();
        let pulls =
            job.work.iter().map(|Work { load, images }| load.pulls.unwrap_or(load.runners * images.len() as u64));

        let style = ProgressStyle::with_template("{bar:10} {wide_msg}").expect("the template is valid");
        let bar = ProgressBar::new(100).with_style(style).with_finish(indicatif::ProgressFinish::AndClear);
        let (total, recent) = Default::default();
        Self {
            bar,
            time,
            pulls: pulls.fold(0, u64::saturating_add).max(1),
            seconds: 0,
            total,
            recent,
            recent_since: Instant::now(),
        }
    }

    fn show(&mut self, samples: &[Sample]) {
        for tally in samples.iter().flat_map(|sample| &sample.tallies) {
            self.total.add(tally);
            self.recent.add(tally);
        }
        self.seconds += 1;

        let (completed, failed) = (self.total.latencies.count(), self.total.failed());
        let percent =
            self.time.map_or((completed + failed) * 100 / self.pulls, |time| self.seconds * 100 / time).min(100);
        let (recent, seconds) = (&self.recent, self.recent_since.elapsed().as_secs_f64());
        let time = |millis| if recent.latencies.count() == 0 { "–".to_owned() } else { format::millis(millis) };
        let quantiles = recent.latencies.quantiles();
        let line = format!(
            "{percent:3} % {:4} s  {failed} of {} failed  now: {}/s  {}/s  median {}  slowest {}",
            self.seconds,
            format::number((completed + failed) as f64),
            format::number(recent.latencies.count() as f64 / seconds),
            format::bytes(recent.bytes as f64 / seconds),
            time(quantiles.p50),
            time(quantiles.max),
        );

        if self.seconds.is_multiple_of(LINE_SECONDS) {
            (self.recent, self.recent_since) = (Tally::default(), Instant::now());
            if self.bar.is_hidden() {
                eprintln!("{line}");
            }
        }
        self.bar.set_position(percent);
        self.bar.set_message(line);
    }
}
