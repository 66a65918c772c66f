//! Executes one run: sets up the hosts, plays the scenario, removes all faults, and checks the history.

use std::panic;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_storage::testing::faulty::{FaultKind, Op, When};
use turmoil::Sim;

use crate::content;
use crate::context::SimContext;
use crate::history::{Event, EventKind, History, Recorder};
use crate::hosts::{gateway, gateway_name, node, node_name, operator, person, puller, watcher};
use crate::sabotage::{Sabotage, copy_files};
use crate::scenario::{Action, Scenario, Target};
use crate::upstream::{Upstream, UpstreamBehaviour};

/// The number of watchers.
const WATCHERS: u64 = 2;
/// The number of administrators who change the configuration.
const ADMINISTRATORS: u64 = 2;
/// The time limit of a run.
const TIME_LIMIT: Duration = Duration::from_secs(400);

/// The first panic of a run. Tokio confines a panic to its task, so the run would continue.
static PANIC: OnceLock<String> = OnceLock::new();

pub(crate) struct RunResult {
    pub(crate) history: History,
    /// Why the run ended early: a panic, or the software of a host that exited.
    pub(crate) failure: Option<String>,
    pub(crate) lasted: Duration,
}

/// Runs `scenario` under `seed`, in the current directory.
pub(crate) fn run(scenario: &Scenario, seed: u64, sabotage: Option<Sabotage>) -> RunResult {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let _ = PANIC.set(info.to_string());
        print(info);
    }));
    let images = content::images(seed, scenario.images, scenario.layer_bytes);
    let upstream = Upstream::new(seed, &images, scenario.behaviour);
    let context = SimContext::new(seed, scenario, images, upstream, sabotage);
    let sim = turmoil::Builder::new()
        .rng_seed(seed)
        .enable_random_order()
        .tick_duration(Duration::from_millis(1))
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(8))
        .tcp_capacity(4096)
        .simulation_duration(TIME_LIMIT)
        .build();
    let history = context.history.clone();
    let mut run = Run { sim, scenario, recorder: history.of("-"), context, down: Vec::new() };
    let failure = run.execute().err().map(|error| error.to_string());
    RunResult { history, failure, lasted: run.sim.elapsed() }
}

struct Run<'a> {
    sim: Sim<'static>,
    scenario: &'a Scenario,
    context: SimContext,
    recorder: Recorder,
    down: Vec<String>,
}

impl Run<'_> {
    fn execute(&mut self) -> turmoil::Result {
        self.set_up()?;
        self.play_scenario()?;
        self.sabotage()?;
        self.remove_faults();
        self.run_until_clients_finish()?;
        let context = self.context.clone();
        self.sim.client("auditor", person::read(context));
        self.run_until_clients_finish()?;
        if self.scenario.budget.is_some() {
            // After the last purge.
            self.sim.client("comparer", person::compare(self.context.clone()));
        }
        self.run_until_clients_finish()
    }

    fn step(&mut self) -> Result<bool, Box<dyn std::error::Error>> {
        let stepped = self.sim.step();
        PANIC.get().map_or(stepped, |panic| Err(panic.as_str().into()))
    }

    fn run_until_clients_finish(&mut self) -> turmoil::Result {
        while !self.step()? {}
        Ok(())
    }

    fn set_up(&mut self) -> turmoil::Result {
        for id in 1..=self.scenario.nodes {
            let context = self.context.clone();
            self.sim.host(node_name(id), move || node::run(context.clone(), id));
        }
        for number in 1..=self.scenario.gateways {
            let context = self.context.clone();
            self.sim.host(gateway_name(number), move || gateway::run(context.clone(), number));
        }
        self.sim.client("founder", person::found(self.context.clone()));
        self.run_until_clients_finish()?;
        for number in 1..=WATCHERS {
            let context = self.context.clone();
            self.sim.host(format!("watcher-{number}"), move || watcher::run(context.clone(), number));
        }
        self.refuse_deletions();
        let draw = self.context.draw("pullers");
        for number in 1..=self.scenario.pullers {
            let mut images: Vec<usize> = (0..self.scenario.images).collect();
            let first = usize::try_from(draw.any() % images.len() as u64).expect("an index");
            images.rotate_left(first);
            let wait = draw.millis(0, self.scenario.spread_ms);
            self.sim.client(format!("puller-{number}"), puller::run(self.context.clone(), number, images, wait));
        }
        let until = self.sim.elapsed() + self.scenario.duration;
        if self.scenario.budget.is_some() {
            self.sim.client("purger", person::purge(self.context.clone(), until));
        }
        for number in 1..=ADMINISTRATORS {
            self.sim.client(format!("person-{number}"), person::change(self.context.clone(), number, until));
        }
        Ok(())
    }

    fn play_scenario(&mut self) -> turmoil::Result {
        let began = self.sim.elapsed();
        let mut actions = self.scenario.actions.iter().peekable();
        let mut is_copied = self.context.sabotage != Some(Sabotage::LostWrites);
        while self.sim.elapsed() < began + self.scenario.duration {
            if !is_copied && self.sim.elapsed() >= began + self.scenario.duration / 2 {
                is_copied = true;
                for id in 1..=self.scenario.nodes {
                    copy_files(Path::new(&node_name(id)), Path::new(&earlier_copy(id)))?;
                }
            }
            while let Some((_, action)) = actions.next_if(|(at, _)| began + *at <= self.sim.elapsed()) {
                match action {
                    Action::Restore(id) => self.restore(*id)?,
                    fault => self.apply(fault),
                }
            }
            self.step()?;
        }
        Ok(())
    }

    /// Replaces the data of a node with a cluster that is restored from it. Unlike a fault, this takes time.
    fn restore(&mut self, id: u64) -> turmoil::Result {
        let context = self.context.clone();
        self.sim.host("operator", move || operator::restore(context.clone(), id));
        while self.sim.is_host_running("operator") {
            self.step()?;
        }

        let host = node_name(id);
        self.apply(&Action::Crash(Target::Node(id)));
        copy_files(Path::new(operator::RESTORED), Path::new(&host))?;
        self.recorder.record_at(self.sim.elapsed(), EventKind::Restored);
        self.down.retain(|down| *down != host);
        self.sim.bounce(host.as_str());
        Ok(())
    }

    /// Applies the deliberate errors that happen at the end of the scenario.
    fn sabotage(&mut self) -> turmoil::Result {
        match self.context.sabotage {
            Some(Sabotage::LostWrites) => {
                let nodes = 1..=self.scenario.nodes;
                for id in nodes.clone() {
                    self.apply(&Action::Crash(Target::Node(id)));
                }
                for id in nodes {
                    copy_files(Path::new(&earlier_copy(id)), Path::new(&node_name(id)))?;
                }
            }
            Some(Sabotage::NoRestart) => {
                for number in 1..=self.scenario.gateways {
                    self.apply(&Action::Crash(Target::Gateway(number)));
                }
                let context = self.context.clone();
                self.sim.client("puller-late", puller::run(context, 1, vec![0], Duration::ZERO));
                self.down.clear();
            }
            _ => {}
        }
        Ok(())
    }

    fn remove_faults(&mut self) {
        self.apply(&Action::Connect);
        self.apply(&Action::BucketUp);
        self.apply(&Action::Upstream(UpstreamBehaviour {
            interrupted_percent: 0,
            error_percent: 0,
            corrupt_percent: 0,
            ..self.scenario.behaviour
        }));
        self.apply(&Action::StartAll);
        self.refuse_deletions();
        self.fault("all faults are removed".to_owned());
    }

    /// The deliberate error of a bucket that deletes nothing.
    fn refuse_deletions(&self) {
        if self.context.sabotage == Some(Sabotage::NoDeletions) {
            self.context.bucket.fail(Op::Delete, When::Always, FaultKind::Refused);
        }
    }

    fn fault(&self, kind: String) {
        self.recorder.record_at(self.sim.elapsed(), EventKind::Fault(kind));
    }

    fn target(&self, target: &Target) -> String {
        match target {
            Target::Node(id) => node_name(*id),
            Target::Leader => node_name(self.context.leader.load(Ordering::Relaxed).max(1)),
            Target::Gateway(number) => gateway_name(*number),
            Target::Downloading => downloading_gateway(&self.context.history.all()).unwrap_or_else(|| gateway_name(1)),
        }
    }

    fn hosts(&self) -> Vec<String> {
        let nodes = (1..=self.scenario.nodes).map(node_name);
        nodes.chain((1..=self.scenario.gateways).map(gateway_name)).collect()
    }

    fn nodes(&self) -> Vec<String> {
        (1..=self.scenario.nodes).map(node_name).collect()
    }

    fn apply(&mut self, action: &Action) {
        match action {
            Action::Crash(target) => {
                let host = self.target(target);
                if self.down.contains(&host) {
                    return;
                }
                self.fault(format!("crash {host}"));
                // The power is cut first: writes that happen while the process is dropped must not reach the disk.
                if let Some(power) = self.context.powers.borrow_mut().remove(&host) {
                    power.cut();
                }
                self.sim.crash(host.as_str());
                self.down.push(host);
            }
            Action::StartAll => {
                for host in std::mem::take(&mut self.down) {
                    self.fault(format!("start {host}"));
                    self.sim.bounce(host.as_str());
                }
            }
            Action::Isolate(target) => {
                let host = self.target(target);
                self.fault(format!("isolate {host}"));
                for other in self.hosts().into_iter().filter(|other| *other != host) {
                    self.sim.partition(host.as_str(), other.as_str());
                }
            }
            Action::Mute(target) => {
                let host = self.target(target);
                self.fault(format!("mute {host}"));
                for node in self.nodes().into_iter().filter(|node| *node != host) {
                    self.sim.partition_oneway(host.as_str(), node.as_str());
                }
            }
            Action::Deafen(target) => {
                let host = self.target(target);
                self.fault(format!("deafen {host}"));
                for node in self.nodes().into_iter().filter(|node| *node != host) {
                    self.sim.partition_oneway(node.as_str(), host.as_str());
                }
            }
            Action::Connect => {
                self.fault("connect".to_owned());
                let hosts = self.hosts();
                for (number, one) in hosts.iter().enumerate() {
                    for other in &hosts[number + 1..] {
                        self.sim.repair(one.as_str(), other.as_str());
                    }
                }
            }
            Action::Restore(_) => unreachable!("a restore is not a fault"),
            Action::Skew(target, wrong_by_ms) => {
                let host = self.target(target);
                self.fault(format!("skew {host} {wrong_by_ms}"));
                self.context.clock(&host).set(*wrong_by_ms);
            }
            Action::BucketDown => {
                self.fault("bucket down".to_owned());
                self.context.bucket.heal();
                self.context.bucket.fail_everything();
            }
            Action::BucketUp => {
                self.fault("bucket up".to_owned());
                self.context.bucket.heal();
            }
            Action::BucketSlow(millis) => {
                self.fault(format!("bucket slow {millis}"));
                for op in [Op::Get, Op::Put, Op::Part] {
                    self.context.bucket.fail(op, When::Always, FaultKind::Latency(Duration::from_millis(*millis)));
                }
            }
            Action::Upstream(behaviour) => {
                self.fault(format!("{behaviour:?}"));
                self.context.upstream.set_behaviour(*behaviour);
            }
        }
    }
}

/// The directory with the earlier copy of a node's files.
fn earlier_copy(id: u64) -> String {
    format!("{}.earlier", node_name(id))
}

/// The gateway with the most recently started download that has not ended.
fn downloading_gateway(events: &[Event]) -> Option<String> {
    let mut running = Vec::new();
    for event in events {
        match &event.kind {
            EventKind::DownloadStarted { get, .. } => running.push((*get, event.host.clone())),
            EventKind::DownloadEnded { get, .. } => {
                running.retain(|(running, _)| running != get);
            }
            _ => {}
        }
    }
    running.pop().map(|(_, host)| host)
}
