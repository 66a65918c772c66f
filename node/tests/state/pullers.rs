//! The search for the accounts that have pulled some digests.

use std::collections::BTreeSet;

use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_proto::records::statistics::{Counts, PullerKey, PullersQuery};
use roadstead_proto::time::Timestamp;
use roadstead_state::query;
use roadstead_state::table::PULLERS;

use crate::state_fixture::StateFixture;

fn digest(number: u32) -> Digest {
    Digest::sha256(&number.to_be_bytes())
}

#[test]
fn a_search_for_many_digests_finds_exactly_their_rows() {
    let mut state = StateFixture::new();
    let registry = state.registry("default", "hub");
    let upstream = state.upstream(registry, "a");
    let group = state.upstream_row(upstream).group;

    for number in 0..200 {
        for account in ["first", "second"] {
            let key = PullerKey {
                group,
                repository: format!("app{}", number % 2).parse().unwrap(),
                digest: digest(number),
                upstream: Some(upstream),
                account: account.to_owned(),
                tag: None,
                rule: None,
            };
            PULLERS.put(&mut state.rows, &key, &Counts::default()).unwrap();
        }
    }

    // Nobody has pulled the second half of these.
    let digests = (0..400).step_by(3).map(digest).collect();
    let search = AnyQuery::Pullers(PullersQuery { digests, to: Timestamp(u64::MAX), ..PullersQuery::default() });
    let AnyAnswer::Pullers(page) = query::run(&state.rows, &search, Revision(0)).unwrap() else { panic!() };

    let expected: BTreeSet<_> = (0..200).step_by(3).map(digest).collect();
    let found: BTreeSet<_> = page.rows.iter().map(|row| row.key.digest).collect();
    assert_eq!(found, expected);
    assert_eq!(page.rows.len(), 2 * expected.len());
    assert!(!page.is_cut);
}
