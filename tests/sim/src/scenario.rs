//! The plan of a run as data: its hosts, their workload and the timed faults, all generated from the seed.

use std::time::Duration;

use crate::draw::Draw;
use crate::upstream::UpstreamBehaviour;

/// A fault, or the end of one.
#[derive(Debug, Clone)]
pub(crate) enum Action {
    /// The host loses power.
    Crash(Target),
    /// All stopped hosts start again.
    StartAll,
    /// The network between this host and all others is cut.
    Isolate(Target),
    /// Packets from this host to the nodes are dropped; the other direction works.
    Mute(Target),
    /// Packets from the nodes to this host are dropped.
    Deafen(Target),
    /// All network faults end.
    Connect,
    /// The node with this ID becomes the only member of a new cluster, which is restored from its own state.
    Restore(u64),
    /// The clock of this host is wrong by this many milliseconds.
    Skew(Target, i64),
    /// The bucket is unavailable.
    BucketDown,
    /// The bucket is available again.
    BucketUp,
    /// Every byte range, part and object takes this many milliseconds longer.
    BucketSlow(u64),
    /// Sets the behaviour of the upstream.
    Upstream(UpstreamBehaviour),
}

/// A host, selected by name or by its role at the moment of the fault.
#[derive(Debug, Clone)]
pub(crate) enum Target {
    Node(u64),
    /// The current raft leader.
    Leader,
    Gateway(u64),
    /// The gateway that is downloading from the upstream, or else the first gateway.
    Downloading,
}

#[derive(Debug, Clone)]
pub(crate) struct Scenario {
    pub(crate) nodes: u64,
    /// How many of the nodes, counted from the last one, have no vote.
    pub(crate) learners: u64,
    pub(crate) gateways: u64,
    pub(crate) pullers: u64,
    pub(crate) images: usize,
    pub(crate) layer_bytes: u64,
    /// The space that the bucket may take. Images are then also purged while they are pulled.
    pub(crate) budget: Option<u64>,
    pub(crate) behaviour: UpstreamBehaviour,
    /// Pullers start within this time.
    pub(crate) spread_ms: u64,
    /// How long configuration changes and faults continue.
    pub(crate) duration: Duration,
    /// Times are relative to the start of the pulls.
    pub(crate) actions: Vec<(Duration, Action)>,
}

/// The names of all scenarios.
pub(crate) const NAMES: [&str; 12] = [
    "smoke",
    "herd",
    "leader_loss",
    "gateway_loss",
    "partition",
    "clock_skew",
    "s3_outage",
    "full_store",
    "restore",
    "mix",
    PROMISES,
    DEFAULTS,
];

/// The scenario that runs the model of the promises. It has no [`Scenario`].
pub(crate) const PROMISES: &str = "promises";
/// Like [`PROMISES`], but with the default settings, and compared with the origin.
pub(crate) const DEFAULTS: &str = "defaults";

fn base() -> Scenario {
    Scenario {
        nodes: 3,
        learners: 0,
        gateways: 3,
        pullers: 4,
        images: 2,
        layer_bytes: 600_000,
        budget: None,
        behaviour: UpstreamBehaviour::default(),
        spread_ms: 2_000,
        duration: Duration::from_secs(8),
        actions: Vec::new(),
    }
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) fn of(name: &str, seed: u64) -> Option<Scenario> {
    let draw = Draw::of(seed, name);
    let scenario = match name {
        "smoke" => base(),
        "herd" => Scenario { pullers: 12, images: 1, spread_ms: 50, duration: ms(4_000), ..base() },
        "leader_loss" => Scenario {
            duration: ms(14_000),
            spread_ms: 8_000,
            actions: vec![
                (draw.millis(300, 1_500), Action::Crash(Target::Leader)),
                (draw.millis(3_500, 5_000), Action::StartAll),
                (draw.millis(7_000, 8_500), Action::Crash(Target::Leader)),
                (draw.millis(9_000, 11_000), Action::StartAll),
            ],
            ..base()
        },
        "gateway_loss" => Scenario {
            spread_ms: 300,
            images: 1,
            duration: ms(8_000),
            layer_bytes: 1_500_000,
            actions: vec![
                (draw.millis(100, 900), Action::Crash(Target::Downloading)),
                (draw.millis(5_000, 6_000), Action::StartAll),
            ],
            ..base()
        },
        "partition" => Scenario {
            duration: ms(16_000),
            spread_ms: 10_000,
            actions: vec![
                (draw.millis(200, 1_000), network_fault(&draw)),
                (draw.millis(4_000, 6_000), Action::Connect),
                (draw.millis(7_000, 8_000), network_fault(&draw)),
                (draw.millis(11_000, 13_000), Action::Connect),
            ],
            ..base()
        },
        "clock_skew" => Scenario {
            duration: ms(12_000),
            spread_ms: 6_000,
            actions: (0..6)
                .map(|_| (draw.millis(0, 9_000), Action::Skew(any_target(&draw), skew(&draw))))
                .chain([(draw.millis(3_000, 6_000), Action::Crash(Target::Leader)), (ms(8_000), Action::StartAll)])
                .collect(),
            ..base()
        },
        "s3_outage" => Scenario {
            duration: ms(10_000),
            spread_ms: 6_000,
            actions: vec![
                (ms(0), Action::BucketSlow(draw.between(0, 30))),
                (draw.millis(200, 2_000), Action::BucketDown),
                (draw.millis(4_000, 6_000), Action::BucketUp),
            ],
            ..base()
        },
        "full_store" => Scenario {
            pullers: 6,
            images: 8,
            layer_bytes: 200_000,
            budget: Some(draw.between(700_000, 1_200_000)),
            spread_ms: 15_000,
            duration: ms(20_000),
            actions: if draw.percent(50) {
                vec![(draw.millis(1_000, 9_000), Action::Crash(any_target(&draw))), (ms(12_000), Action::StartAll)]
            } else {
                Vec::new()
            },
            ..base()
        },
        "restore" => restore(&draw),
        "mix" => mix(&draw),
        _ => return None,
    };
    Some(sorted(scenario))
}

fn sorted(mut scenario: Scenario) -> Scenario {
    scenario.actions.sort_by_key(|(at, _)| *at);
    scenario
}

fn any_target(draw: &Draw) -> Target {
    match draw.between(0, 4) {
        0 => Target::Leader,
        1 => Target::Node(draw.between(1, 4)),
        2 => Target::Downloading,
        _ => Target::Gateway(draw.between(1, 4)),
    }
}

fn network_fault(draw: &Draw) -> Action {
    let of = any_target(draw);
    match draw.between(0, 3) {
        0 => Action::Isolate(of),
        1 => Action::Mute(of),
        _ => Action::Deafen(of),
    }
}

/// An error of up to an hour in either direction, mostly a few seconds.
fn skew(draw: &Draw) -> i64 {
    let max = draw.one_of(&[2_000, 10_000, 3_600_000]);
    i64::try_from(draw.between(0, 2 * max)).unwrap_or(0) - i64::try_from(max).unwrap_or(0)
}

/// The voters are lost, and the cluster is restored from its learner. The voters then return and form the old cluster,
/// which is the only one left while the restored node restarts.
fn restore(draw: &Draw) -> Scenario {
    const LEARNER: u64 = 4;

    let mut actions: Vec<_> =
        (1..LEARNER).map(|id| (draw.millis(500, 1_500), Action::Crash(Target::Node(id)))).collect();
    actions.extend([
        (draw.millis(2_000, 5_000), Action::Restore(LEARNER)),
        (draw.millis(11_000, 12_000), Action::StartAll),
        (draw.millis(12_000, 15_000), Action::Crash(Target::Node(LEARNER))),
        (draw.millis(20_000, 22_000), Action::StartAll),
    ]);
    Scenario { nodes: LEARNER, learners: 1, spread_ms: 20_000, duration: ms(26_000), actions, ..base() }
}

fn mix(draw: &Draw) -> Scenario {
    let duration = 15_000;
    let actions = (0..draw.between(3, 9)).map(|_| {
        let action = match draw.between(0, 11) {
            0 | 1 => Action::Crash(any_target(draw)),
            2 | 3 => Action::StartAll,
            4 | 5 => network_fault(draw),
            6 => Action::Connect,
            7 => Action::Skew(any_target(draw), skew(draw)),
            8 => Action::BucketDown,
            9 => Action::BucketUp,
            _ => Action::BucketSlow(draw.between(0, 60)),
        };
        (draw.millis(0, duration), action)
    });
    Scenario {
        pullers: draw.between(2, 8),
        images: usize::try_from(draw.between(1, 4)).unwrap_or(1),
        layer_bytes: draw.between(50_000, 1_000_000),
        behaviour: UpstreamBehaviour {
            chunk_delay_ms: draw.between(2, 25),
            interrupted_percent: draw.one_of(&[0, 0, 20, 50]),
            error_percent: draw.one_of(&[0, 0, 10]),
            corrupt_percent: draw.one_of(&[0, 0, 15]),
        },
        spread_ms: draw.between(100, 10_000),
        duration: ms(duration),
        actions: actions.collect(),
        ..base()
    }
}
