//! Tests of the raft metadata node through its public interface.

mod certificates;
mod cluster;
mod conformance;
mod crash;
mod damage;
mod full_disk;
mod group;
mod leases;
mod membership;
mod moves;
mod net;
mod restart;
mod restore;
mod roles;
mod snapshot;
mod start;
mod trust;
mod upkeep;
mod watch;
mod world;
