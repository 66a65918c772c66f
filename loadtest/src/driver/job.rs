//! Runs the runners (simulated clients) of one load driver, and samples their results each second.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::ensure;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::process::{machine_ticks, processor_time, processors};
use super::scenario::Load;
use super::schedule::{Popularity, chance, due};
use super::units::Span;
use crate::puller::{Access, ImageName, Options, Session, SharedTally, Tally};

const SAMPLE_PERIOD: Duration = Duration::from_secs(1);

/// The work that a load driver is given: groups of simulated clients (loads) that run at the same time against one
/// server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Job {
    /// The names of all servers of the test, and which of them this job is for.
    pub servers: Vec<String>,
    pub server: usize,
    /// Whether this job only warms the cache before the measurement. Each load-generating machine then pulls every
    /// image through every address of the server, without failing over to another address.
    pub is_warm_up: bool,
    /// The prefix of image names (host and path), for each address of the server.
    pub prefixes: Vec<String>,
    pub work: Vec<Work>,
    /// The digests that the tags leave during the job, each with the time at which it is replaced.
    pub replaced: HashMap<String, Span>,
    /// The tags to pull (as `:tag`), sorted by start time. The clients switch to each tag at its time, counted from the
    /// start of the job.
    pub tags: Vec<(Span, String)>,
    /// The index of this load-generating machine, in `0..drivers`. Simulated clients and pulls are numbered, and this
    /// machine runs those with `number % drivers == driver`.
    pub driver: u64,
    pub drivers: u64,
}

/// A group of simulated clients (a load), and the names of the images that they pull, the most popular first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Work {
    pub load: Load,
    pub images: Vec<String>,
}

/// The pull counts and the processor use of one load-generating machine since its previous sample.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Sample {
    /// The counts and latencies of pulls, with one entry for each group of simulated clients in the job.
    pub tallies: Vec<Tally>,
    pub processor_seconds: f64,
    /// The fraction of the available processors that the driver used, from 0 to 1.
    pub driver_busy: f64,
    /// The fraction of the machine's processors that all processes together used, from 0 to 1.
    pub machine_busy: f64,
    pub is_last: bool,
}

/// A job that was started. Dropping it aborts the running pulls.
#[derive(Debug)]
pub struct RunningJob {
    runners: JoinSet<()>,
    tallies: Vec<SharedTally>,
    next_sample: Instant,
    usage: ProcessorUsage,
}

#[derive(Debug)]
struct ProcessorUsage {
    at: Instant,
    driver: Duration,
    machine: (u64, u64),
}

impl ProcessorUsage {
    /// Reads the processor time that this process and the whole machine have used so far. Both are zero on systems
    /// without `/proc`.
    fn now() -> Self {
        let driver = processor_time(&[std::process::id()]).unwrap_or_default();
        Self { at: Instant::now(), driver, machine: machine_ticks().unwrap_or_default() }
    }
}

/// The state that the simulated clients (runners) of one load share.
struct Runners {
    load: Load,
    options: Options,
    /// The image names to pull, with one entry per tag. An entry has the time at which the clients switch to that tag,
    /// and the full names as `[image][server address]`.
    names: Vec<(Duration, Vec<Vec<ImageName>>)>,
    replaced: HashMap<String, Span>,
    popularity: Popularity,
    is_warm_up: bool,
    drivers: u64,
    /// The number of the next pull, if the load has a fixed rate.
    next_pull: AtomicU64,
    began: Instant,
    stop: CancellationToken,
}

impl Job {
    /// Starts the simulated clients. Once `stop` is cancelled, they complete their pulls and begin no more.
    ///
    /// # Errors
    ///
    /// When a name or a load is invalid.
    pub fn start(self, access: &Arc<Access>, stop: &CancellationToken) -> anyhow::Result<RunningJob> {
        let mut runners = JoinSet::new();
        let mut tallies = Vec::new();
        let usage = ProcessorUsage::now();

        for Work { mut load, images } in self.work {
            if self.is_warm_up {
                load.runners = self.prefixes.len() as u64;
            }
            load.check()?;
            ensure!(
                ![images.len(), self.tags.len(), self.prefixes.len(), self.drivers as usize].contains(&0),
                "the job is empty"
            );

            let mut names = Vec::new();
            for (from, tag) in &self.tags {
                let at_each_address =
                    |image| self.prefixes.iter().map(|prefix| format!("{prefix}{image}{tag}").parse()).collect();
                names.push((from.0, images.iter().map(at_each_address).collect::<Result<_, _>>()?));
            }

            let options = Options {
                access: Arc::clone(access),
                tally: SharedTally::default(),
                client: load.client,
                verify: load.verify,
                bandwidth: load.bandwidth.map(|size| size.0),
                latency: load.latency.0,
            };
            tallies.push(options.tally.clone());

            let shared = Arc::new(Runners {
                options,
                names,
                replaced: self.replaced.clone(),
                is_warm_up: self.is_warm_up,
                popularity: Popularity::new(images.len(), load.zipf),
                drivers: self.drivers.min(load.runners),
                next_pull: AtomicU64::new(self.driver),
                began: Instant::now(),
                stop: stop.clone(),
                load,
            });
            for runner in (self.driver..shared.load.runners).step_by(self.drivers as usize) {
                runners.spawn(Arc::clone(&shared).run(runner));
            }
        }

        Ok(RunningJob { runners, tallies, next_sample: usage.at + SAMPLE_PERIOD, usage })
    }
}

impl RunningJob {
    /// Waits for the next full second, or for the end of the job. Returns what was measured since the previous call.
    pub async fn sample(&mut self) -> Sample {
        let all_ended = async {
            while let Some(ended) = self.runners.join_next().await {
                ended.expect("a runner does not panic");
            }
        };
        let is_last = timeout_at(self.next_sample, all_ended).await.is_ok();
        self.next_sample += SAMPLE_PERIOD;

        let before = std::mem::replace(&mut self.usage, ProcessorUsage::now());
        let ProcessorUsage { at, driver, machine } = self.usage;
        let processor_seconds = driver.saturating_sub(before.driver).as_secs_f64();
        // The kernel counts processor time in ticks of 10 ms, so the utilisation of a very short last sample would be
        // meaningless.
        let seconds = (at - before.at).max(SAMPLE_PERIOD / 2).as_secs_f64();

        Sample {
            tallies: self.tallies.iter().map(|tally| std::mem::take(&mut *tally.lock())).collect(),
            processor_seconds,
            driver_busy: processor_seconds / seconds / processors() as f64,
            machine_busy: machine.0.saturating_sub(before.machine.0) as f64
                / machine.1.saturating_sub(before.machine.1).max(50) as f64,
            is_last,
        }
    }
}

impl Runners {
    async fn run(self: Arc<Self>, runner: u64) {
        let Self { load, options, began, .. } = &*self;
        let images = self.names[0].1.len() as u64;
        let pulls = load.pulls.unwrap_or(if load.time.is_some() { u64::MAX } else { load.runners * images });
        let address =
            load.address.map_or((runner / self.drivers) as usize, |address| address - 1) % self.names[0].1[0].len();

        let mut session = None;
        let mut free_at = *began + load.ramp.0.mul_f64(runner as f64 / load.runners as f64);
        for step in 0.. {
            let (pull, turn, due) = match load.rate {
                Some(rate) => {
                    let pull = self.next_pull.fetch_add(self.drivers, Ordering::Relaxed);
                    (pull, pull, *began + due(pull, rate, load.ramp.0))
                }
                None => (runner + step * load.runners, runner + step, free_at),
            };
            if pull >= pulls || load.time.is_some_and(|time| due >= *began + time.0) {
                break;
            }

            // Sleep only if the pull is not due yet: tokio's timer waits for the next millisecond even if the deadline
            // has passed.
            if due > Instant::now() {
                self.stop.run_until_cancelled(sleep_until(due)).await;
            }
            if self.stop.is_cancelled() {
                break;
            }

            let image = if load.zipf > 0.0 { self.popularity.image(pull) } else { (turn % images) as usize };
            let tag = self.names.iter().rfind(|(from, _)| *began + *from <= due).unwrap_or(&self.names[0]);
            if load.client.pulls_images() {
                session = None;
            }
            let names = if self.is_warm_up { &tag.1[image][address..=address] } else { &tag.1[image] };
            let pulling = session.get_or_insert_with(|| Session::new(options.clone(), address)).pull(names);

            // Timeout and latency count from when the pull was due, not from when it began. Waiting for a free
            // simulated client delays a user as much as a slow response does.
            let result = timeout_at(due + load.timeout.0, pulling).await;
            let now = Instant::now();
            let is_failed = !matches!(result, Ok(Ok(_)));
            {
                let mut tally = options.tally.lock();
                tally.seconds = (now - *began).as_secs_f64();
                match result {
                    Ok(Ok(digest)) => {
                        tally.latencies.record(now - due);
                        let replaced_at = digest.and_then(|digest| self.replaced.get(&digest));
                        tally.outdated += u64::from(replaced_at.is_some_and(|at| *began + at.0 <= due));
                    }
                    Ok(Err(error)) => tally.fail(error.to_string(), 1),
                    Err(_) => tally.fail(format!("timed out after {}", String::from(load.timeout)), 1),
                }
            }

            // The pause between pulls varies, so that the simulated clients do not stay in step. After a failure it is
            // at least 100 ms; otherwise a server that is down would cause millions of failures.
            let pause = load.pause.0.mul_f64(0.5 + chance(!pull));
            free_at = now + if is_failed { pause.max(Duration::from_millis(100)) } else { pause };
        }
    }
}
