//! Outboxes, and the commands and queries for them.

use std::time::Duration;

use proptest::option;
use proptest::prelude::*;

use super::assert_round_trip;
use super::strategies::{digest, entry, time};
use crate::configuration::registry::{GroupId, UpstreamId};
use crate::records::notices::{
    AddNotices, ClientsPage, ClientsQuery, DeliveryState, DeliveryStep, ImageClient, NewNotice, NoticeKey, NoticeKeys,
    Outbox, OutboxMessage, Outboxes, OutboxesQuery,
};
use crate::time::Timestamp;
use crate::wire::Record as _;

#[test]
fn what_has_never_happened_to_an_outbox_takes_no_bytes() {
    assert!(Outbox::default().encode().is_empty());
    assert_eq!(Outbox::decode(&[]), Ok(Outbox::default()));
}

proptest! {
    #[test]
    fn notices_survive_a_round_trip(
        (webhook, json, error) in ("[a-z]{1,9}", ".{0,9}", option::of(".{1,9}")),
        (number, attempts, is_urgent) in any::<(u64, u32, bool)>(),
        (created_at, send_at, retry_at) in (time(), time(), option::of((1_u64..).prop_map(Timestamp))),
    ) {
        let group = GroupId(number);
        let key = NoticeKey { webhook: webhook.clone(), event: number, is_urgent };
        let notice = NewNotice { key: key.clone(), json: json.clone(), remembered: Duration::from_millis(number) };
        assert_round_trip(&NoticeKeys { group, keys: vec![key] });
        assert_round_trip(&AddNotices { group, notices: vec![notice] });

        let outbox = Outbox {
            webhook: webhook.clone(),
            messages: vec![OutboxMessage { number, notices: vec![json], is_urgent, created_at, send_at, attempts }],
            last_number: number,
            attempts,
            retry_at,
            error: error.clone(),
            delivered_at: retry_at,
            dropped: number,
            created_at,
        };
        assert_round_trip(&OutboxesQuery { group, webhook: is_urgent.then(|| webhook.clone()) });
        assert_round_trip(&Outboxes { outboxes: vec![outbox] });

        let state = DeliveryState::Rejected;
        assert_round_trip(&DeliveryStep { group, webhook, message: number, notices: 2, attempts, state, error });
    }

    #[test]
    fn clients_survive_a_round_trip(
        (entry, digest, from, account) in (entry(), digest(), time(), ".{0,9}"),
        number in option::of(1_u64..),
        after in any::<Option<Vec<u8>>>(),
    ) {
        let tag = entry.reference.tag().cloned();
        let clients = vec![ImageClient { upstream: number.map(UpstreamId), digest, tag, account }];
        assert_round_trip(&ClientsPage { clients, dropped_at: number.map(Timestamp), next: after.clone() });
        assert_round_trip(&ClientsQuery { group: GroupId(1), repository: entry.repository, from, after });
    }
}
