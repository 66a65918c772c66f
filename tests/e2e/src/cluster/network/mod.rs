//! The network between the processes of a cluster, and its faults.
//!
//! There are two implementations. With namespaces, each process is a host of its own, and the kernel drops and limits packets. Relays in
//! user space can also delay them. Faults that the kernel does not support are skipped with a message.

mod clients;
mod link;
mod namespaces;
mod relay;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Command;
use std::time::Duration;

use roadstead_testkit::Sandbox;

pub(crate) use clients::OUTSIDE;
pub(crate) use link::LinkState;
pub(crate) use namespaces::Namespaces;
pub(crate) use relay::Relays;

/// The network implementation.
#[derive(Debug)]
pub(crate) enum Network {
    /// Relays in user space.
    Relay(Relays),
    /// Network namespaces.
    Namespaces(Namespaces),
}

/// The network location of a process.
#[derive(Clone, Debug)]
pub(crate) struct NetworkLocation {
    /// The address that it listens on.
    pub(crate) ip: IpAddr,
    /// The beginning of its command line.
    prefix: Vec<String>,
}

impl NetworkLocation {
    /// The command that starts the program at this location.
    pub(crate) fn command(&self, sandbox: &Sandbox, program: &std::path::Path) -> Command {
        match self.prefix.split_first() {
            None => sandbox.program(program),
            Some((program_prefix, rest)) => {
                let mut command = sandbox.program(program_prefix);
                command.args(rest).arg(program);
                command
            }
        }
    }
}

impl Network {
    pub(crate) fn relay() -> Self {
        Self::Relay(Relays::default())
    }

    pub(crate) fn namespaces() -> Self {
        Self::Namespaces(Namespaces::new())
    }

    /// Creates the location of a process with this name.
    pub(crate) fn location(&self, name: &str) -> NetworkLocation {
        match self {
            Self::Relay(_) => NetworkLocation { ip: Ipv4Addr::LOCALHOST.into(), prefix: Vec::new() },
            Self::Namespaces(namespaces) => {
                let (ip, prefix) = namespaces.location(name);
                NetworkLocation { ip, prefix }
            }
        }
    }

    /// The address at which other processes reach the listener of `name` at `address`.
    pub(crate) async fn reachable(&self, name: &str, address: SocketAddr) -> SocketAddr {
        match self {
            Self::Relay(relays) => relays.start_relay(name, address).await,
            Self::Namespaces(_) => address,
        }
    }

    /// Registers the process id of a started process.
    pub(crate) fn started(&self, name: &str, pid: u32) {
        if let Self::Relay(relays) = self {
            relays.clients().register(pid, name);
        }
    }

    /// Drops everything that `from` sends to `to`. The other direction is not affected.
    pub(crate) fn block(&self, from: &str, to: &str) {
        match self {
            Self::Relay(relays) => relays.set(from, to, LinkState { blocked: true, ..LinkState::default() }),
            Self::Namespaces(namespaces) => namespaces.block(from, to),
        }
    }

    /// Drops everything between the two groups, in both directions.
    pub(crate) fn partition(&self, group: &[&str], others: &[&str]) {
        for member in group {
            for other in others.iter().filter(|other| *other != member) {
                self.block(member, other);
                self.block(other, member);
            }
        }
    }

    /// Drops a share of the packets from `from` to `to`. Relays delay bytes instead, as a TCP retransmission would.
    /// Returns false if the network does not support it.
    pub(crate) fn lose(&self, from: &str, to: &str, percent: u8) -> bool {
        match self {
            Self::Relay(relays) => {
                relays.set(from, to, LinkState { lost_percent: percent, ..LinkState::default() });
                true
            }
            Self::Namespaces(namespaces) => namespaces.lose(from, to, percent),
        }
    }

    /// Limits everything that `name` sends and receives to this bandwidth. Returns false if the network does not
    /// support it.
    pub(crate) fn slow(&self, name: &str, others: &[&str], bytes_per_second: u64) -> bool {
        match self {
            Self::Relay(relays) => {
                for other in others.iter().filter(|other| **other != name) {
                    let state = LinkState { bytes_per_second: Some(bytes_per_second), ..LinkState::default() };
                    relays.set(name, other, state);
                    relays.set(other, name, state);
                }
                true
            }
            Self::Namespaces(namespaces) => namespaces.slow(name, bytes_per_second),
        }
    }

    /// Delays everything between the two processes. Returns false if the network does not support it.
    pub(crate) fn delay(&self, one: &str, other: &str, delay: Duration) -> bool {
        match self {
            Self::Relay(relays) => {
                let state = LinkState { delay, ..LinkState::default() };
                relays.set(one, other, state);
                relays.set(other, one, state);
                true
            }
            Self::Namespaces(_) => {
                println!("    skipped: link delay: network namespaces do not support it here; the relay does");
                false
            }
        }
    }

    /// Removes all faults.
    pub(crate) fn remove_faults(&self) {
        match self {
            Self::Relay(relays) => relays.remove_faults(),
            Self::Namespaces(namespaces) => namespaces.remove_faults(),
        }
    }
}
