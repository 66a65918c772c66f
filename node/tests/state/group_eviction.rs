//! How the groups divide an object store, and what is evicted first.

use std::collections::BTreeSet;

use proptest::prelude::*;
use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::cache::object::EvictObjects;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::command::Command;
use roadstead_state::table::{GROUP_USAGE, OBJECTS};

use crate::objects::{HOUR, digests, eviction};
use crate::state_fixture::{MANY, StateFixture, by_digest};

/// Metadata with a registry and an upstream of its own for each group.
fn with_groups<const N: usize>(groups: [&str; N]) -> (StateFixture, [UpstreamId; N]) {
    let mut state = StateFixture::new();
    let upstreams = groups.map(|group| {
        let registry = state.registry(group, "images");
        state.upstream(registry, group)
    });
    (state, upstreams)
}

impl StateFixture {
    fn pull_blob(&mut self, upstream: UpstreamId, content: &[u8]) {
        self.pull(&by_digest(upstream, "a", content), content, ContentKind::Blob);
        self.now.0 += 1000;
    }

    fn has(&self, content: &[u8]) -> bool {
        self.live().contains(&Digest::sha256(content))
    }

    /// The group that an object counts for.
    fn group_of(&self, content: &[u8]) -> GroupId {
        let row = OBJECTS.get(&self.rows, (&Digest::sha256(content), &self.region())).unwrap();
        row.unwrap().group
    }

    fn live_bytes(&self) -> u64 {
        self.storage().usage.live_bytes
    }
}

#[test]
fn a_group_that_pulls_much_takes_nothing_from_one_that_takes_less_than_its_part() {
    let (mut state, [quiet, busy]) = with_groups(["quiet", "busy"]);
    for number in 0..4_u8 {
        state.pull_blob(quiet, &[number; 10]);
    }

    for number in 4..24_u8 {
        state.pull_blob(busy, &[number; 10]);
        if state.live_bytes() > 92 {
            state.evict(89, &[]);
        }
    }
    assert!((0..4_u8).all(|number| state.has(&[number; 10])), "the older images of the other group stay");
    assert!(state.has(&[23; 10]) && !state.has(&[4; 10]), "its own ones go in the order of their last use");

    // What a group does not use for a week is free for the others.
    state.now.0 += 8 * 24 * HOUR;
    for number in 24..30_u8 {
        state.pull_blob(busy, &[number; 10]);
    }
    state.evict(60, &[]);
    assert!((0..4_u8).all(|number| !state.has(&[number; 10])));
}

#[test]
fn protected_images_of_a_group_stay_within_its_part() {
    let (mut state, [other, greedy]) = with_groups(["other", "greedy"]);
    state.pull_blob(other, b"other 1...");
    for number in 0..9_u8 {
        state.pull_blob(greedy, &[number; 10]);
    }
    state.evict_fully(50, &["group greedy **"]);
    assert!(state.has(b"other 1...") && state.live_bytes() == 50);
    // As long as there is no other group, they may fill the store.
    state.propose(Command::PurgeEntry(by_digest(other, "a", b"other 1..."))).unwrap();
    state.evict_fully(0, &["group greedy **"]);
    assert_eq!(state.live_bytes(), 40);
}

#[test]
fn a_pattern_protects_no_images_of_the_same_name_in_another_group() {
    let (mut state, [owner, other]) = with_groups(["default", "other"]);
    for pattern in ["group default a", "group 1 a", "upstream default a", "upstream 1 a"] {
        state.pull_blob(owner, b"image");
        state.pull_blob(other, b"other image");
        state.eviction(EvictObjects { forget_protected: true, ..eviction() });
        let protected = vec![pattern.parse().unwrap()];
        let eviction = EvictObjects { protected, divided_bytes: u64::MAX, ..eviction() };
        state.propose(Command::EvictObjects(eviction)).unwrap();
        assert_eq!(state.live(), digests([b"image"]).into_iter().collect(), "{pattern}");
    }
}

#[test]
fn a_shared_layer_counts_for_the_next_group_that_uses_it() {
    let (mut state, [greedy, other]) = with_groups(["greedy", "other"]);
    state.pull_blob(greedy, b"base");
    state.pull_blob(other, b"base");
    assert_eq!(state.group_of(b"base"), GroupId(1), "it counts for the first one");
    for number in 0..9_u8 {
        state.pull_blob(greedy, &[number; 10]);
    }
    while !state.evict(50, &[]).is_complete {}
    assert_eq!((state.group_of(b"base"), state.live_bytes()), (GroupId(2), 44));
    // It counts for no group that has lost access to it.
    state.pull_blob(greedy, b"base");
    state.propose(Command::PurgeEntry(by_digest(other, "a", b"base"))).unwrap();
    assert_eq!(state.group_of(b"base"), GroupId(1));
}

#[test]
fn what_is_pulled_through_a_shared_upstream_counts_for_the_group_that_pulls() {
    let (mut state, [shared, own]) = with_groups(["owner", "other"]);
    let registry = state.configuration().registries[1].id;
    state.propose(Command::Link { registry, upstream: shared, at_most: MANY, across_groups: true }).unwrap();
    state.pull_blob(shared, b"owner's...");
    state.pulling_group = Some(GroupId(2));
    for number in 0..9_u8 {
        state.pull_blob(shared, &[number; 10]);
    }
    state.pull_blob(own, b"last one..");
    state.evict(50, &[]);
    assert!(state.has(b"owner's...") && state.has(b"last one..") && state.live_bytes() == 50);
}

#[test]
fn a_guest_cannot_pass_its_layers_to_the_owner_of_a_shared_upstream() {
    let (mut state, [shared, own]) = with_groups(["owner", "guest"]);
    state.pulling_group = Some(GroupId(2));
    state.pull_blob(own, b"layer");
    state.pull_blob(shared, b"layer");
    state.propose(Command::PurgeEntry(by_digest(own, "a", b"layer"))).unwrap();
    assert_eq!(state.group_of(b"layer"), GroupId(2));
}

#[test]
fn an_evicted_image_takes_no_content_along_that_another_group_has_used() {
    let (mut state, [shared, _]) = with_groups(["owner", "guest"]);
    let (_, layer) = state.pull_image(shared, "a", b"manifest", b"layer");
    state.now.0 += 1000;
    for number in 0..9_u8 {
        state.pull_blob(shared, &[number; 10]);
    }
    state.pulling_group = Some(GroupId(2));
    state.use_entry(&layer, 1);
    state.evict_fully(50, &[]);
    assert!(state.has(b"layer") && !state.has(b"manifest"));
}

#[test]
fn unread_layers_to_which_two_groups_have_access_are_evicted() {
    let (mut state, [one, other, busy]) = with_groups(["one", "other", "busy"]);
    let layer = |number: u16| [number.to_be_bytes(); 5].concat();
    for number in 0..800 {
        state.pull_blob(busy, &layer(number));
    }
    state.is_prefetching = true;
    for number in 800..1000 {
        for upstream in [one, other] {
            state.pull_blob(upstream, &layer(number));
        }
    }
    // Both groups have room for more. The number of steps is limited, because they could pass the layers on to each other for ever.
    assert!((0..20).any(|_| state.evict(9000, &[]).is_complete));
    assert!(state.live_bytes() <= 9000 && (0..800).all(|number| state.has(&layer(number))));
}

#[test]
fn layers_that_no_client_has_read_go_first() {
    let (mut state, [upstream]) = with_groups(["group"]);
    state.pull_blob(upstream, b"used......");
    state.is_prefetching = true;
    state.pull_blob(upstream, b"read later");
    state.use_entry(&by_digest(upstream, "a", b"read later"), 1);

    // A client of another gateway reads it before the download is recorded.
    state.is_read_while_downloading = true;
    state.pull_blob(upstream, b"read early");
    state.is_read_while_downloading = false;
    for number in 0..20_u8 {
        state.pull_blob(upstream, &[number; 10]);
    }

    state.evict(50, &[]);
    let unread: BTreeSet<u8> = (0..20).filter(|number| state.has(&[*number; 10])).collect();
    assert_eq!(unread, [18, 19].into_iter().collect(), "the latest ones stay");
    assert!([&b"used......"[..], b"read later", b"read early"].into_iter().all(|content| state.has(content)));

    // While they take little room, they are like others: a client that is pulling finds them.
    state.is_prefetching = false;
    for number in 20..90_u8 {
        state.pull_blob(upstream, &[number; 10]);
    }
    state.is_prefetching = true;
    state.pull_blob(upstream, b"prefetched");
    state.evict(700, &[]);
    assert!(state.has(b"prefetched") && !state.has(b"used......"));
}

proptest! {
    // These cases are slow, so only a quarter of the configured number runs.
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases.div_ceil(4)))]

    /// Whatever the groups pull, a group that takes no more than its part of the store loses nothing.
    #[test]
    fn a_group_below_its_part_loses_nothing(pulls in prop::collection::vec((0..4_usize, 1..30_usize, any::<bool>()), 1..60)) {
        const BUDGET: u64 = 200;
        let (mut state, upstreams) = with_groups(["a", "b", "c", "d"]);

        for (number, (group, size, is_prefetching)) in pulls.into_iter().enumerate() {
            // Half of the unread layers may go first.
            state.is_prefetching = is_prefetching && group == 3;
            state.pull_blob(upstreams[group], &vec![number as u8; size]);
            let taken = |state: &StateFixture| {
                let bytes = |group: u64| {
                    let row = GROUP_USAGE.get(&state.rows, (&state.region(), GroupId(group)));
                    row.unwrap().map_or(0, |row| row.bytes)
                };
                [1, 2, 3, 4].map(bytes)
            };
            let before = taken(&state);
            // The greatest part with which all fit.
            let part = (0..=BUDGET).rev().find(|part| before.iter().map(|bytes| bytes.min(part)).sum::<u64>() <= BUDGET);

            while !state.evict(BUDGET, &[]).is_complete {}
            prop_assert!(state.live_bytes() <= BUDGET);
            for (before, after) in before.into_iter().zip(taken(&state)).take(3) {
                prop_assert!(before > part.unwrap() || after == before, "{before} {after} {part:?}");
            }
        }
    }
}
