//! Times that a clock which was ahead has left in the metadata.

use std::time::Duration;

use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::configuration::cleanup_policy::CleanupSettings;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::ContentQuery;
use roadstead_proto::time::Timestamp;
use roadstead_state::read;

use crate::state_fixture::{StateFixture, by_digest, create_upstream, upstream_with_account};

const NOW: Timestamp = Timestamp(1_800_000_000_000);
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// A group whose cleanup policy was created while the clock showed `shown`.
fn with_policy_from(shown: Timestamp) -> StateFixture {
    let mut state = StateFixture { now: shown, ..StateFixture::new() };
    state.registry("1", "hub");
    let settings = CleanupSettings { enabled: true, ..CleanupSettings::default() };
    state.propose(Command::CreateCleanupPolicy { group: GroupId(1), settings }).unwrap();
    state
}

#[test]
fn new_rows_get_the_right_time_as_soon_as_the_clock_is_corrected() {
    let mut state = with_policy_from(NOW.after(YEAR));
    state.now = NOW;
    state.registry("1", "later");
    assert_eq!(state.configuration().registries.last().unwrap().created_at, NOW);
}

#[test]
fn a_cleanup_that_a_wrong_clock_has_scheduled_is_due() {
    for (shown, is_due) in [(NOW, false), (NOW.after(YEAR), true)] {
        let mut state = with_policy_from(shown);
        state.now = NOW;
        state.clean();
        assert_eq!(state.policy().last_run.is_some(), is_due);
    }
}

#[test]
fn only_content_of_the_current_password_is_shared_whatever_the_clock_showed() {
    let id = UpstreamId(1);
    for (pulled_at, rotated_at) in [(NOW.after(YEAR), NOW), (NOW, NOW.after(YEAR))] {
        let mut state = StateFixture { now: pulled_at, ..StateFixture::new() };
        let registry = state.registry("1", "hub");
        state.propose(create_upstream(registry, upstream_with_account("hub", 1, 1))).unwrap();
        state.pull(&by_digest(id, "private", b"earlier"), b"earlier", ContentKind::Manifest);
        state.now = rotated_at;
        let settings = upstream_with_account("hub", 2, 2);
        state.propose(Command::UpdateUpstream { id, settings, if_updated_at: None }).unwrap();
        state.now = NOW;
        state.pull(&by_digest(id, "private", b"later"), b"later", ContentKind::Manifest);

        let may_share = |content: &[u8]| {
            let repository = "other".parse().unwrap();
            let query = ContentQuery {
                upstreams: vec![id],
                repository,
                digest: Digest::sha256(content),
                region: state.region(),
            };
            !read::content(&state.rows, &query, state.revision).unwrap().upstreams[0].reusable_from.is_empty()
        };
        assert_eq!((may_share(b"earlier"), may_share(b"later")), (false, true));
    }
}
