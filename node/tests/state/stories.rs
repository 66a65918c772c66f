//! The space of stories.

use proptest::prelude::*;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_proto::records::story::search::{FoundStories, StoryQuery};
use roadstead_proto::records::story::search_terms::SearchTerms;
use roadstead_proto::records::story::{Cause, STORIES_BYTES_MAX, Story};
use roadstead_proto::time::Timestamp;
use roadstead_state::query;
use roadstead_state::rows::Rows as _;
use roadstead_state::table::TableId;

use crate::state_fixture::StateFixture;

fn find(state: &StateFixture, request_id: &str) -> Option<Story> {
    let search = StoryQuery { terms: SearchTerms::of(request_id), now: state.now, limit: 1, ..StoryQuery::default() };
    match query::run(&state.rows, &AnyQuery::Stories(search), state.revision).unwrap() {
        AnyAnswer::Stories(mut found) => found.stories.pop(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_last_failures_are_one_recent_story_for_each_tag() {
    let mut state = StateFixture::new();
    state.now = Timestamp(10_000);
    let stories = vec![
        Story { repository: "library/old".parse().ok(), ..Story::sample("too-old", Timestamp(1)) },
        Story { repository: "library/other".parse().ok(), ..Story::sample("other", Timestamp(2)) },
        Story::sample("earlier", Timestamp(3)),
        Story { cause: Cause::Rule, ..Story::sample("last", Timestamp(4)) },
        Story { has_failed: false, ..Story::sample("served", Timestamp(5)) },
    ];
    state.propose(Command::RecordStories(stories)).unwrap();
    let search =
        StoryQuery { last_failures_since: Some(Timestamp(2)), now: state.now, limit: 10, ..StoryQuery::default() };
    let response = query::run(&state.rows, &AnyQuery::Stories(search), state.revision).unwrap();
    let AnyAnswer::Stories(found) = response else { panic!("{response:?}") };
    assert_eq!(found.stories.iter().map(|story| story.request_id.as_str()).collect::<Vec<_>>(), ["last", "other"]);
}

#[test]
fn a_flood_of_stories_pushes_out_only_older_ones_of_its_group_and_cause() {
    let mut state = StateFixture::new();
    state.now = Timestamp(10_000);
    let sample = |id: &str| Story::sample(id, Timestamp(0));
    let others = vec![
        Story { group: Some(GroupId(2)), ..sample("of-another-group") },
        Story { cause: Cause::Rule, ..sample("of-another-cause") },
        Story { has_failed: false, ..sample("served") },
    ];
    let flood = |number: u64| Story { at: Timestamp(number), summary: "x".repeat(4000), ..sample(&number.to_string()) };
    let flood: Vec<_> = (0..4000).map(flood).collect();
    state.propose(Command::RecordStories(others.clone())).unwrap();
    for batch in flood.chunks(50) {
        state.propose(Command::RecordStories(batch.to_vec())).unwrap();
    }

    let rows = state.rows.scan(TableId::Stories, &[], None, usize::MAX).unwrap();
    let bytes = rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
    assert!((STORIES_BYTES_MAX - 5000..=STORIES_BYTES_MAX).contains(&bytes), "{bytes}");
    assert!(others.iter().all(|story| find(&state, &story.request_id).is_some()));
    assert_eq!((find(&state, "0").is_some(), find(&state, "3999").is_some()), (false, true));
}

#[test]
fn clients_without_a_token_neither_push_out_nor_hide_the_stories_of_those_with_one() {
    let mut state = StateFixture::new();
    state.now = Timestamp(10_000);
    let story = |number: u64| Story {
        account: if number < 1500 { "token:ci" } else { ["", "anonymous"][number as usize % 2] }.to_owned(),
        reference: number.to_string().parse().ok().map(Reference::Tag),
        summary: "x".repeat(4000),
        ..Story::sample(&format!("id-{number}"), Timestamp(number))
    };
    let stories: Vec<_> = (0..4000).map(story).collect();
    for batch in stories.chunks(50) {
        state.propose(Command::RecordStories(batch.to_vec())).unwrap();
    }

    assert!(find(&state, "(request id-0)").is_some());
    for (text, last_failures_since) in [("", None), ("alpine", None), ("", Some(Timestamp(0)))] {
        let search = StoryQuery {
            terms: SearchTerms::of(text),
            last_failures_since,
            now: state.now,
            limit: 1,
            ..StoryQuery::default()
        };
        let response = query::run(&state.rows, &AnyQuery::Stories(search), state.revision).unwrap();
        let AnyAnswer::Stories(found) = response else { panic!("{response:?}") };
        assert_eq!(found.stories[0].request_id, "id-1499");
    }
}

#[test]
fn a_story_from_the_future_gets_the_time_of_the_metadata() {
    let mut state = StateFixture::new();
    state.propose(Command::RecordStories(vec![Story::sample("a", Timestamp(u64::MAX))])).unwrap();
    assert!(find(&state, "a").unwrap().at <= state.now);
}

const HALF_HOUR_MS: u64 = 1_800_000;

fn any_story() -> impl Strategy<Value = Story> {
    let repository = prop::sample::select(&["library/alpine", "library/node", "team/app"][..]);
    let cause = prop::sample::select(&[Cause::Rule, Cause::NotFound][..]);
    let account = prop::sample::select(&["token:ci", "anonymous", ""][..]);
    (0..10_u64, 1..3_u64, repository, cause, any::<bool>(), account).prop_map(
        |(age, group, repository, cause, has_failed, account)| Story {
            account: account.to_owned(),
            group: Some(GroupId(group)),
            repository: repository.parse().ok(),
            cause,
            has_failed,
            ..Story::sample("", Timestamp(age * HALF_HOUR_MS))
        },
    )
}

proptest! {
    #[test]
    fn a_search_finds_the_same_as_reading_all_stories(
        stories in prop::collection::vec(any_story(), 0..30),
        text in prop::sample::select(&["", "502 Bad Gateway", "alpine", "team/app:3", "(request id-2)"][..]),
        limit in 1..6_usize,
    ) {
        let mut state = StateFixture::new();
        state.now = Timestamp(10 * HALF_HOUR_MS);
        let numbered = |(story, number): (Story, u64)| {
            Story { at: Timestamp(story.at.0 + number), request_id: format!("id-{number}"), ..story }
        };
        let stories: Vec<Story> = stories.into_iter().zip(0..).map(numbered).collect();
        state.propose(Command::RecordStories(stories.clone())).unwrap();
        let search = StoryQuery { terms: SearchTerms::of(text), now: state.now, limit, ..StoryQuery::default() };
        let mut expected = FoundStories::default();
        expected.search(&search, stories);
        expected.finish(&search);
        let response = query::run(&state.rows, &AnyQuery::Stories(search), state.revision).unwrap();
        prop_assert_eq!(response, AnyAnswer::Stories(expected));
    }
}
