//! Several hosts on one machine: each is a network namespace, and a bridge in the namespace of the test joins them.
//!
//! Only for tests in a [`Sandbox`](crate::Sandbox), with which they all end.

use std::net::Ipv4Addr;
use std::process::Command;

use crate::run;

/// The address of the test itself, in `10.0.0.0/16`.
pub const OWN_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

/// Runs `ip` with these arguments.
#[track_caller]
pub fn ip(arguments: &str) {
    run(Command::new("ip").args(arguments.split(' ')));
}

/// Creates the bridge `switch`.
pub fn add_switch() {
    ip("link add switch type bridge");
    ip(&format!("address add {OWN_ADDRESS}/16 dev switch"));
    ip("link set switch up");
}

/// Creates a host, on which `ip netns exec NAME` runs commands. Its interface is `eth0`, and the port of the switch has its name.
pub fn add_host(name: &str, address: impl Into<Ipv4Addr>) {
    ip(&format!("netns add {name}"));
    ip(&format!("link add name {name} type veth peer name eth0 netns {name}"));
    ip(&format!("link set dev {name} master switch up"));
    ip(&format!("-n {name} address add {}/16 dev eth0", address.into()));
    ip(&format!("-n {name} link set eth0 up"));
    ip(&format!("-n {name} link set lo up"));
}
