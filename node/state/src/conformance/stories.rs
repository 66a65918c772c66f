//! Checks the storing and searching of stories: the recorded steps of failed or slow requests.

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{Leases, MetaStore, MetaStoreExt as _};
use roadstead_proto::records::story::search::{CauseCount, StoryQuery};
use roadstead_proto::records::story::search_terms::SearchTerms;
use roadstead_proto::records::story::{Cause, Story};

use super::helpers::*;

pub(super) async fn a_story_is_stored_once_and_found_by_its_terms<S: MetaStore + Leases>(store: &S) {
    store.propose(two_upstreams()).await.expect("bootstrap");
    let now = store.configuration(Consistency::Linearizable).await.expect("the configuration").registries[0].created_at;
    let story = Story::sample("a", now);
    let of_other_group = Story { group: Some(GroupId(2)), ..Story::sample("b", now) };
    for _ in 0..2 {
        store.propose(Command::RecordStories(vec![story.clone(), of_other_group.clone()])).await.expect("recorded");
    }
    let query = StoryQuery {
        group: story.group,
        account: Some(story.account.clone()),
        client: Some(story.client),
        cause: Some(story.cause),
        terms: SearchTerms::of("image library/alpine:3: 502 Bad Gateway"),
        last_failures_since: Some(now),
        now,
        limit: 10,
    };
    let found = store.query(&query, Consistency::Linearizable).await.expect("found");
    assert_eq!(found.stories, [story]);
    assert_eq!(found.causes, [(Cause::UpstreamUnavailable, CauseCount { requests: 1, first_at: now })].into());
}
