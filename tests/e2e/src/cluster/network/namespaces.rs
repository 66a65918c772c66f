//! The network with namespaces: each process is a host of its own.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;
use std::sync::Mutex;

use roadstead_testkit::network::{add_host, add_switch, ip};

/// The burst size of a slow link, and how long packets may wait for it before they are dropped.
const QUEUE: &str = "burst 32kb latency 400ms";

#[derive(Debug)]
pub(crate) struct Namespaces {
    addresses: Mutex<HashMap<String, Ipv4Addr>>,
}

/// Runs a command that may fail, and returns its error message if it does.
fn attempt(line: &str) -> Result<(), String> {
    let output = Command::new("sh").args(["-c", line]).output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// Runs a command that the kernel may not support. Prints a message if it fails.
fn run_if_supported(line: &str, feature: &str) -> bool {
    attempt(line).inspect_err(|error| println!("    skipped: {feature}: {error}")).is_ok()
}

impl Namespaces {
    pub(super) fn new() -> Self {
        add_switch();
        Self { addresses: Mutex::default() }
    }

    fn address(&self, name: &str) -> Ipv4Addr {
        self.addresses.lock().unwrap()[name]
    }

    /// The address of a process, and the command that starts it there. The same name always has the same host.
    pub(super) fn location(&self, name: &str) -> (IpAddr, Vec<String>) {
        let mut addresses = self.addresses.lock().unwrap();
        let next = Ipv4Addr::new(10, 0, 0, 11 + u8::try_from(addresses.len()).unwrap());
        let address = *addresses.entry(name.to_owned()).or_insert_with(|| {
            add_host(name, next);
            next
        });
        (address.into(), ["ip", "netns", "exec", name].map(str::to_owned).to_vec())
    }

    /// Drops packets from `from` at the receiver.
    pub(super) fn block(&self, from: &str, to: &str) {
        ip(&format!("netns exec {to} iptables -w -A INPUT -s {} -j DROP", self.address(from)));
    }

    pub(super) fn lose(&self, from: &str, to: &str, percent: u8) -> bool {
        let rule = format!("-s {} -m statistic --mode random --probability 0.{percent:02} -j DROP", self.address(from));
        run_if_supported(&format!("ip netns exec {to} iptables -w -A INPUT {rule}"), "random packet loss")
    }

    pub(super) fn slow(&self, name: &str, bytes_per_second: u64) -> bool {
        let limit = format!("root tbf rate {}kbit {QUEUE}", bytes_per_second / 125);
        run_if_supported(
            &format!("tc -n {name} qdisc add dev eth0 {limit} && tc qdisc add dev {name} {limit}"),
            "limited bandwidth",
        )
    }

    pub(super) fn remove_faults(&self) {
        for name in self.addresses.lock().unwrap().keys() {
            ip(&format!("netns exec {name} iptables -w -F INPUT"));
            // There may be no such rule.
            let _ = attempt(&format!("tc -n {name} qdisc del dev eth0 root; tc qdisc del dev {name} root"));
        }
    }
}
