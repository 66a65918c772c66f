//! A long network link for real TCP, with handshakes, slow start and losses. It needs root, but no netem in the kernel.

use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tappers::{Interface, Tun};

const MTU: usize = 1500;
/// Packets that are due within this time are delivered together, which saves most of the processor time.
const SHORTEST_SLEEP: Duration = Duration::from_micros(500);

/// Creates the TUN devices `near` and `far`, and passes packets between them. The bottleneck queues one round trip of bytes.
#[derive(Parser, Clone, Copy)]
struct Link {
    #[arg(long)]
    round_trip_ms: u64,
    #[arg(long)]
    mbit: f64,
    /// Packets that are dropped at random.
    #[arg(long, default_value_t = 0.0)]
    loss_percent: f64,
}

impl Link {
    /// Carries the packets of one direction.
    fn carry(self, from: &Tun, to: Arc<Tun>) -> std::io::Result<()> {
        let (wire, arrivals) = mpsc::channel::<(Instant, Vec<u8>)>();
        thread::spawn(move || {
            for (due, packet) in arrivals {
                if let Some(wait) = due.checked_duration_since(Instant::now()) {
                    thread::sleep(wait.max(SHORTEST_SLEEP));
                }
                // A device that is down loses its packets.
                drop(to.send(&packet));
            }
        });
        let round_trip = Duration::from_millis(self.round_trip_ms);
        let mut busy_until = Instant::now();
        let mut random = StdRng::seed_from_u64(std::process::id().into());
        let mut packet = [0; MTU];
        loop {
            let length = from.recv(&mut packet)?;
            let now = Instant::now();
            if busy_until <= now + round_trip && !random.random_bool(self.loss_percent / 100.0) {
                busy_until = busy_until.max(now) + Duration::from_secs_f64(8.0 * length as f64 / (self.mbit * 1e6));
                drop(wire.send((busy_until + round_trip / 2, packet[..length].to_vec())));
            }
        }
    }
}

fn main() -> std::io::Result<()> {
    let link = Link::parse();
    let device = |name| Tun::new_named(Interface::new(name)?).map(Arc::new);
    let (near, far) = (device("near")?, device("far")?);
    println!("connected");
    thread::scope(|scope| {
        scope.spawn(|| link.carry(&near, Arc::clone(&far)));
        link.carry(&far, Arc::clone(&near))
    })
}
