//! Since when an upstream has been rejecting its account.

use std::time::Duration;

use roadstead_proto::cache::entry::{ContentKind, EntryRef};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{Rejections, RejectionsQuery};
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_state::query;

use crate::state_fixture::{StateFixture, tag};

fn with_cached_tag() -> (StateFixture, EntryRef) {
    let mut state = StateFixture::new();
    let registry = state.registry("default", "all");
    let entry = tag(state.upstream(registry, "private"), "app", "main");
    state.pull_manifest(&entry, b"manifest", ContentKind::Manifest, &[]);
    (state, entry)
}

fn set(state: &mut StateFixture, entry: &EntryRef, is_rejected: bool) {
    for repository in [None, Some(entry.repository.clone())] {
        state.propose(Command::SetRejection { upstream: entry.upstream, repository, is_rejected }).unwrap();
    }
}

fn read(state: &StateFixture, entry: &EntryRef) -> Rejections {
    let query = RejectionsQuery { upstream: entry.upstream, repository: entry.repository.clone() };
    match query::run(&state.rows, &AnyQuery::Rejections(query), state.revision).unwrap() {
        AnyAnswer::Rejections(rejections) => rejections,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_first_rejection_counts_until_a_success() {
    let (mut state, entry) = with_cached_tag();
    set(&mut state, &entry, true);
    let first = read(&state, &entry);
    assert!(first.password.is_some() && first.repository.is_some());

    state.now = state.now.after(Duration::from_hours(1));
    set(&mut state, &entry, true);
    assert_eq!(read(&state, &entry), first);

    set(&mut state, &entry, false);
    assert_eq!(read(&state, &entry), Rejections::default());
}

#[test]
fn a_rejection_is_kept_for_as_long_as_it_concerns_a_stored_tag() {
    let (mut state, entry) = with_cached_tag();
    set(&mut state, &entry, true);
    let first = read(&state, &entry);

    state.sweep_after_days(40);
    assert_eq!(read(&state, &entry), first);

    state.propose(Command::DeleteUpstream(entry.upstream)).unwrap();
    state.sweep_after_days(1);
    assert_eq!(read(&state, &entry), Rejections::default());
}
