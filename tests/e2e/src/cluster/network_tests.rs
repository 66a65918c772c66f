//! Tests the faults of the network in user space.

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use crate::cluster::network::{LinkState, OUTSIDE, Relays};

/// The time limit for expected events.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a test waits for an event that must not happen.
const NO_EVENT_TIMEOUT: Duration = Duration::from_millis(150);

/// Echoes everything that it receives, and records it.
struct Echo {
    address: SocketAddr,
    received: mpsc::UnboundedReceiver<Vec<u8>>,
}

impl Echo {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (recorder, received) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let recorder = recorder.clone();
                tokio::spawn(async move {
                    let mut buffer = [0; 64 * 1024];
                    while let Ok(length @ 1..) = stream.read(&mut buffer).await {
                        let _ = recorder.send(buffer[..length].to_vec());
                        if stream.write_all(&buffer[..length]).await.is_err() {
                            return;
                        }
                    }
                });
            }
        });
        Self { address, received }
    }
}

async fn read_echo(stream: &mut TcpStream, length: usize) -> Vec<u8> {
    let mut answer = vec![0; length];
    timeout(TIMEOUT, stream.read_exact(&mut answer)).await.expect("the echo answers in time").unwrap();
    answer
}

async fn assert_no_bytes(stream: &mut TcpStream) {
    let received = timeout(NO_EVENT_TIMEOUT, stream.read(&mut [0; 8])).await;
    assert!(received.is_err(), "unexpected bytes: {received:?}");
}

#[tokio::test]
async fn bytes_and_shutdowns_pass_in_both_directions() {
    let echo = Echo::start().await;
    let relays = Relays::default();
    let mut stream = TcpStream::connect(relays.start_relay("echo", echo.address).await).await.unwrap();
    stream.write_all(b"ahoy").await.unwrap();
    assert_eq!(read_echo(&mut stream, 4).await, b"ahoy");
    stream.shutdown().await.unwrap();
    assert_eq!(timeout(TIMEOUT, stream.read(&mut [0; 8])).await.unwrap().unwrap(), 0, "the shutdown is echoed");
}

#[tokio::test]
async fn blocked_bytes_arrive_after_the_block_is_removed() {
    let echo = Echo::start().await;
    let relays = Relays::default();
    let mut stream = TcpStream::connect(relays.start_relay("echo", echo.address).await).await.unwrap();
    relays.set(OUTSIDE, "echo", LinkState { blocked: true, ..LinkState::default() });
    stream.write_all(b"ahoy").await.unwrap();
    assert_no_bytes(&mut stream).await;
    relays.remove_faults();
    assert_eq!(read_echo(&mut stream, 4).await, b"ahoy");
}

#[tokio::test]
async fn one_direction_can_be_blocked() {
    let mut echo = Echo::start().await;
    let relays = Relays::default();
    let mut stream = TcpStream::connect(relays.start_relay("echo", echo.address).await).await.unwrap();
    relays.set("echo", OUTSIDE, LinkState { blocked: true, ..LinkState::default() });
    stream.write_all(b"ahoy").await.unwrap();
    assert_eq!(timeout(TIMEOUT, echo.received.recv()).await.unwrap().unwrap(), b"ahoy", "the other direction works");
    assert_no_bytes(&mut stream).await;
    relays.remove_faults();
    assert_eq!(read_echo(&mut stream, 4).await, b"ahoy");
}

#[tokio::test]
async fn a_link_delay_applies_to_both_directions() {
    let echo = Echo::start().await;
    let relays = Relays::default();
    let mut stream = TcpStream::connect(relays.start_relay("echo", echo.address).await).await.unwrap();
    let delay = Duration::from_millis(300);
    for (from, to) in [(OUTSIDE, "echo"), ("echo", OUTSIDE)] {
        relays.set(from, to, LinkState { delay, ..LinkState::default() });
    }
    let began = Instant::now();
    stream.write_all(b"ahoy").await.unwrap();
    read_echo(&mut stream, 4).await;
    assert!(began.elapsed() >= 2 * delay, "{:?}", began.elapsed());
}

#[tokio::test]
async fn the_bandwidth_is_limited() {
    let echo = Echo::start().await;
    let relays = Relays::default();
    let mut stream = TcpStream::connect(relays.start_relay("echo", echo.address).await).await.unwrap();
    relays.set(OUTSIDE, "echo", LinkState { bytes_per_second: Some(1_000_000), ..LinkState::default() });
    let began = Instant::now();
    stream.write_all(&vec![7; 300_000]).await.unwrap();
    assert_eq!(read_echo(&mut stream, 300_000).await, vec![7; 300_000]);
    assert!(began.elapsed() >= Duration::from_millis(280), "{:?}", began.elapsed());
}

#[tokio::test]
async fn lost_bytes_are_delayed_by_the_retransmission() {
    let echo = Echo::start().await;
    let relays = Relays::default();
    let mut stream = TcpStream::connect(relays.start_relay("echo", echo.address).await).await.unwrap();
    relays.set(OUTSIDE, "echo", LinkState { lost_percent: 100, ..LinkState::default() });
    let began = Instant::now();
    stream.write_all(b"ahoy").await.unwrap();
    read_echo(&mut stream, 4).await;
    assert!(began.elapsed() >= Duration::from_millis(200), "{:?}", began.elapsed());
}

/// A shell that connects, sends a word and keeps the connection open.
struct ShellClient(Child);

impl ShellClient {
    fn start(relay: SocketAddr, word: &str) -> Self {
        let script = format!("read -r; exec 3<>/dev/tcp/{}/{}; printf {word} >&3; read -r", relay.ip(), relay.port());
        let child = Command::new("bash").args(["-c", &script]).stdin(Stdio::piped()).spawn().unwrap();
        Self(child)
    }

    fn connect(&mut self) {
        use std::io::Write as _;
        self.0.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    }
}

impl Drop for ShellClient {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn faults_apply_to_single_processes() {
    let mut echo = Echo::start().await;
    let relays = Relays::default();
    let relay = relays.start_relay("echo", echo.address).await;
    let mut blocked = ShellClient::start(relay, "first");
    let mut other = ShellClient::start(relay, "second");
    relays.clients().register(blocked.0.id(), "gateway1");
    relays.clients().register(other.0.id(), "gateway2");
    relays.set("gateway1", "echo", LinkState { blocked: true, ..LinkState::default() });
    blocked.connect();
    other.connect();
    assert_eq!(timeout(TIMEOUT, echo.received.recv()).await.unwrap().unwrap(), b"second");
    assert!(timeout(NO_EVENT_TIMEOUT, echo.received.recv()).await.is_err(), "the first process is blocked");
    relays.remove_faults();
    assert_eq!(timeout(TIMEOUT, echo.received.recv()).await.unwrap().unwrap(), b"first");
}
