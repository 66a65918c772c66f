//! Tests of the raft metadata node through its public interface.

mod address_changes;
mod certificates;
mod cluster;
mod conformance;
mod crash;
mod damage;
mod full_disk;
mod group;
mod grpc_cluster;
mod leases;
mod maintenance;
mod member_fixture;
mod membership;
mod restart;
mod restore;
mod roles;
mod snapshot;
mod start;
mod trust;
mod watch;
