//! The first configuration, and its size limits.

use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::epoch::Revision;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Command, PutToken};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{Leases, MetaError, MetaStore};
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::Record as _;

use super::helpers::*;

pub(super) async fn bootstrap_happens_once<S: MetaStore + Leases>(store: &S) {
    assert_eq!(store.propose(two_upstreams()).await, Ok(Outcome::Bootstrapped { created: true }));
    assert_eq!(store.propose(two_upstreams()).await, Ok(Outcome::Bootstrapped { created: false }));
    let configuration = store.configuration(Consistency::Linearizable).await.expect("the configuration");
    assert_eq!((configuration.groups.len(), configuration.registries.len(), configuration.upstreams.len()), (1, 1, 2));
    let positions: Vec<_> = configuration.links.iter().map(|link| (link.upstream.0, link.position)).collect();
    assert_eq!(positions, [(1, 1), (2, 2)]);
}

pub(super) async fn a_write_is_read_back<S: MetaStore + Leases>(store: &S) {
    store.propose(two_upstreams()).await.expect("bootstrap");
    let put = PutToken {
        name: "admin".into(),
        hash: TokenHash::of("rst_secret"),
        group: GroupId(1),
        role: Role::Admin,
        expires_at: Some(Timestamp(9)),
    };
    store.propose(Command::PutToken(put.clone())).await.expect("the token");
    for consistency in [Consistency::Linearizable, Consistency::Local] {
        let configuration = store.configuration(consistency).await.expect("the configuration");
        assert_eq!(configuration.tokens.len(), 1);
        assert_eq!(configuration.tokens[0].hash, put.hash);
        assert_eq!(configuration.tokens[0].expires_at, put.expires_at);
        assert!(configuration.revision > Revision(0));
    }
}

pub(super) async fn a_refused_write_changes_nothing<S: MetaStore + Leases>(store: &S) {
    store.propose(two_upstreams()).await.expect("bootstrap");
    let before = store.configuration(Consistency::Linearizable).await.expect("the configuration");
    let refused = store
        .propose(Command::UpdateUpstream {
            id: UpstreamId(9),
            settings: settings("x", "https://x.example"),
            if_updated_at: None,
        })
        .await;
    assert_eq!(refused, Err(MetaError::Refused(Refusal::NoUpstream(UpstreamId(9)))));
    let after = store.configuration(Consistency::Linearizable).await.expect("the configuration");
    assert_eq!((before.upstreams, before.tokens), (after.upstreams, after.tokens));
}

/// A configuration that has reached its size limit can still be read.
pub(super) async fn a_full_configuration_is_read<S: MetaStore + Leases>(store: &S) {
    store.propose(two_upstreams()).await.expect("bootstrap");
    let quota = ConfigurationQuota { per_group: limits::CONFIGURATION_MAX, total: limits::CONFIGURATION_MAX };
    let rules = largest_upstream("a").rules;
    let small = |number: u64| settings("name", &format!("https://host-{number}.example"));
    let large = |number: u64| UpstreamSettings { rules: rules.clone(), ..small(number) };
    let grow =
        |number: u64| Command::UpdateUpstream { id: UpstreamId(number), settings: large(number), if_updated_at: None };
    let size = large(1).encode().len() as u64;
    let large_upstreams = limits::CONFIGURATION_MAX / size - 1;
    for number in 3..=large_upstreams + 3 {
        let create = Command::CreateUpstream { registry: RegistryId(1), settings: small(number), at_most: usize::MAX };
        store.propose(create).await.expect("a small upstream");
    }
    // The size limit is only checked near the end, because each check adds up the whole configuration.
    for number in 3..large_upstreams + 3 {
        store.propose(grow(number)).await.expect("a large upstream");
    }
    // With a slow build, adding up the sizes may exceed the client's timeout. Repeating the command is safe, even if it was
    // applied.
    let refused = async |number| loop {
        match store.propose(grow(number).within(quota)).await {
            Err(MetaError::Unavailable(_) | MetaError::NotLeader { .. }) => {}
            outcome => return outcome.err(),
        }
    };
    let quota_exceeded = Some(MetaError::Refused(Refusal::ConfigurationFull(quota.total)));
    assert!(
        refused(1).await == quota_exceeded
            || refused(2).await == quota_exceeded
            || refused(large_upstreams + 3).await == quota_exceeded
    );
    // Encoded as gateways read it.
    let configuration =
        store.configuration(Consistency::Local).await.expect("a configuration that fits into one message");
    let bytes = configuration.encode().len() as u64;
    assert!((quota.total - size..=quota.total).contains(&bytes), "{bytes} bytes, but the quota is {}", quota.total);
}
