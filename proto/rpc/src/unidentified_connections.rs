//! Limits the connections whose clients have not authenticated yet.
//!
//! Such connections cost an attacker nothing, so a listener keeps only a limited number. A new connection is always
//! accepted. To make room, the addresses with the most connections lose their oldest ones.
//!
//! Clients and attackers may share one address (NAT, a load balancer). A real client is still safe: it completes its
//! handshake or first request at once, before its connection is among the oldest.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::LazyLock;

use rustix::process::{Resource, getrlimit};

/// The maximum number of connections whose clients have not authenticated yet. Each takes some 10 KiB of memory. The
/// limit is high enough for a large fleet of clients that all sign in at the same moment.
const UNIDENTIFIED_MAX: usize = 10_000;

/// What counts as one client for rate and connection limits: an IPv4 address, or the /64 network of an IPv6 address. A
/// host can use any address of its /64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClientNetwork(IpAddr);

impl From<ClientNetwork> for IpAddr {
    fn from(network: ClientNetwork) -> Self {
        network.0
    }
}

impl From<IpAddr> for ClientNetwork {
    fn from(address: IpAddr) -> Self {
        Self(match address.to_canonical() {
            IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 64 << 64).into()),
            address => address,
        })
    }
}

/// How many connections of unauthenticated clients a listener keeps. The result is at most a quarter of the process's
/// limit on open files, so that authenticated connections and data files have enough descriptors.
pub fn most() -> usize {
    static MOST: LazyLock<usize> = LazyLock::new(|| {
        let files = getrlimit(Resource::Nofile).current.and_then(|files| usize::try_from(files).ok());
        files.map_or(UNIDENTIFIED_MAX, |files| UNIDENTIFIED_MAX.min(files / 4))
    });
    *MOST
}

/// Removes connections until `kept` remain, and returns the removed ones. `connections` must be ordered oldest first.
pub fn remove_surplus<T>(connections: &mut Vec<T>, kept: usize, client: impl Fn(&T) -> ClientNetwork) -> Vec<T> {
    let mut newer = HashMap::<_, usize>::new();
    let mut by_surplus = Vec::with_capacity(connections.len());
    for (position, connection) in connections.iter().enumerate().rev() {
        let count = newer.entry(client(connection)).or_default();
        *count += 1;
        by_surplus.push((*count, position));
    }

    // Sorts the connections so that those to remove come first. `newer` counts a connection and all later ones from the
    // same client. The highest count comes first, so the busiest client loses its oldest connections. On a tie, the
    // older connection comes first.
    by_surplus.sort_unstable_by_key(|&(count, position)| (std::cmp::Reverse(count), position));

    let mut is_surplus = vec![false; connections.len()];
    for (_, position) in by_surplus.iter().take(connections.len().saturating_sub(kept)) {
        is_surplus[*position] = true;
    }

    let mut decisions = is_surplus.into_iter();
    connections.extract_if(.., |_| decisions.next().unwrap_or_default()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    type Connections = Vec<(u8, u32)>;

    /// Connections as (last part of the address, number), from the oldest to the newest.
    fn removed(mut connections: Connections, kept: usize) -> (Connections, Connections) {
        let client = |(last, _): &(u8, u32)| IpAddr::from([192, 0, 2, *last]).into();
        let removed = remove_surplus(&mut connections, kept, client);
        (removed, connections)
    }

    #[test]
    fn the_oldest_connections_of_the_client_with_most_are_removed() {
        let connections = vec![(1, 0), (2, 1), (2, 2), (1, 3), (2, 4), (2, 5), (3, 6)];
        assert_eq!(
            removed(connections.clone(), 5),
            (vec![(2, 1), (2, 2)], vec![(1, 0), (1, 3), (2, 4), (2, 5), (3, 6)])
        );
        assert_eq!(removed(connections.clone(), 3).1, [(1, 3), (2, 5), (3, 6)]);
        assert_eq!(removed(connections.clone(), 7), (vec![], connections));
    }

    #[test]
    fn among_clients_with_one_connection_the_oldest_is_removed() {
        assert_eq!(removed(vec![(1, 0), (2, 1), (3, 2)], 2), (vec![(1, 0)], vec![(2, 1), (3, 2)]));
    }

    #[test]
    fn all_addresses_of_a_host_are_one_client() {
        let client = |address: &str| ClientNetwork::from(address.parse::<IpAddr>().unwrap());
        assert_eq!(client("2001:db8::1"), client("2001:db8::ffff:ffff:ffff:ffff"));
        assert_eq!(client("::ffff:192.0.2.1"), client("192.0.2.1"));
        assert_ne!(client("2001:db8::1"), client("2001:db8:0:1::1"));
        assert_ne!(client("192.0.2.1"), client("192.0.2.2"));
    }
}
