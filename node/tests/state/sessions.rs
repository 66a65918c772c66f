//! What remains of a gateway's session and leases when they end.

use roadstead_proto::cache::lease::{AcquireRequest, Acquired, LeaseKey};
use roadstead_proto::epoch::FencingToken;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::statistics::LostGateway;
use roadstead_proto::wire::Record as _;
use roadstead_state::rows::Rows as _;
use roadstead_state::table::TableId;

use crate::state_fixture::{StateFixture, tag};

/// A gateway that holds the lease on a download.
fn downloading() -> (StateFixture, LeaseKey, FencingToken) {
    let mut state = StateFixture::new();
    let registry = state.registry("1", "ci");
    let entry = tag(state.upstream(registry, "a"), "app", "1");
    let key = LeaseKey::Manifest(entry.clone());
    let request = AcquireRequest {
        session: state.session(),
        key: key.clone(),
        upstream_epoch: state.upstream_row(entry.upstream).epoch,
        entry,
        region: state.region(),
        unreadable: None,
    };

    let Ok(Outcome::Acquired(Acquired::Granted(token))) = state.propose(Command::Acquire(request)) else {
        panic!("nobody else holds the lease")
    };
    (state, key, token)
}

#[test]
fn only_its_holder_releases_a_lease() {
    let (mut state, key, token) = downloading();
    for (token, leases) in [(FencingToken(token.0 - 1), 1), (token, 0)] {
        state.propose(Command::Release { key: key.clone(), token }).unwrap();
        assert_eq!(state.rows_in(TableId::Leases), leases);
    }
}

#[test]
fn a_gateway_that_ends_its_session_leaves_nothing_behind() {
    let (mut state, ..) = downloading();
    let session = state.session();
    state.propose(Command::EndSessions(vec![session])).unwrap();

    assert_eq!([TableId::Sessions, TableId::Leases, TableId::LostGateways].map(|table| state.rows_in(table)), [0; 3]);
}

#[test]
fn a_gateway_whose_session_expires_is_missed_until_it_is_removed() {
    let (mut state, ..) = downloading();
    let session = state.session();

    for (command, is_accounted_for) in
        [(Command::ExpireSessions(vec![session]), false), (Command::RemoveGateways(vec!["gateway".to_owned()]), true)]
    {
        state.propose(command).unwrap();
        let row = state.rows.get(TableId::LostGateways, b"gateway").unwrap().unwrap();
        assert_eq!(LostGateway::decode(&row).unwrap().is_accounted_for, is_accounted_for);
    }
}
