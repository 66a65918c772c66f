//! Finds the process at the other end of a connection on this machine, from `/proc`.
//!
//! All processes connect from the same loopback address, so the address does not identify them. The kernel's connection
//! table has the inode of the client's socket, and one of the client's descriptors refers to it.

use std::collections::HashMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};

use parking_lot::Mutex;

/// The registered processes, by process id.
#[derive(Debug, Default)]
pub(crate) struct ClientProcesses {
    names: Mutex<HashMap<u32, String>>,
}

/// The name of all other processes: the trial itself and the load balancer.
pub(crate) const OUTSIDE: &str = "outside";

impl ClientProcesses {
    /// Registers a process under a name.
    pub(crate) fn register(&self, pid: u32, name: &str) {
        let mut names = self.names.lock();
        // A name belongs to one process, because an id may be reused after its process has ended.
        names.retain(|_, existing| existing != name);
        names.insert(pid, name.to_owned());
    }

    /// The name of the process that connected from `client` to `server`.
    pub(crate) fn name(&self, client: SocketAddr, server: SocketAddr) -> String {
        let Some(inode) = socket_inode(client, server) else { return OUTSIDE.to_owned() };
        let names = self.names.lock().clone();
        let owner = names.into_iter().find(|(pid, _)| has_socket(*pid, inode));
        owner.map_or_else(|| OUTSIDE.to_owned(), |(_, name)| name)
    }
}

fn socket_inode(local: SocketAddr, remote: SocketAddr) -> Option<u64> {
    let local = table_format(local)?;
    let remote = table_format(remote)?;
    let table = fs::read_to_string("/proc/net/tcp").ok()?;
    table.lines().find_map(|line| {
        let mut words = line.split_whitespace().skip(1);
        if words.next()? != local || words.next()? != remote {
            return None;
        }
        words.nth(6)?.parse().ok()
    })
}

/// The address as in the kernel's table: a number in this machine's byte order.
fn table_format(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    let ip: &Ipv4Addr = address.ip();
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(ip.octets()), address.port()))
}

fn has_socket(pid: u32, inode: u64) -> bool {
    let socket = format!("socket:[{inode}]");
    let Ok(descriptors) = fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    descriptors.flatten().any(|entry| fs::read_link(entry.path()).is_ok_and(|target| target.as_os_str() == &*socket))
}
