//! The platforms that a group pulls from a repository.

use std::time::Duration;

use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_proto::records::platforms::{PlatformsQuery, PulledPlatform};
use roadstead_proto::time::Timestamp;
use roadstead_state::query;

use crate::state_fixture::{StateFixture, tag};

fn with_cached_image() -> (StateFixture, PlatformsQuery) {
    let mut state = StateFixture::new();
    let registry = state.registry("default", "all");
    let entry = tag(state.upstream(registry, "hub"), "app", "main");
    state.pull(&entry, b"index", ContentKind::Manifest);

    let group = state.group(&entry);
    let name = state.upstream_row(entry.upstream).full_name(group, &entry.repository);
    (state, PlatformsQuery { group, name })
}

fn pulled(name: &str, at: Timestamp) -> PulledPlatform {
    PulledPlatform { name: name.to_owned(), pulled_at: Some(at), attestation_pulled_at: None }
}

fn record(repository: &PlatformsQuery, pull: PulledPlatform) -> Command {
    Command::RecordPlatforms { group: repository.group, name: repository.name.clone(), platforms: vec![pull] }
}

fn read(state: &StateFixture, repository: &PlatformsQuery) -> Vec<PulledPlatform> {
    match query::run(&state.rows, &AnyQuery::Platforms(repository.clone()), state.revision).unwrap() {
        AnyAnswer::Platforms(pulls) => pulls.platforms,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_platform_has_the_time_of_its_last_pull_which_is_never_in_the_future() {
    let (mut state, app) = with_cached_image();
    let began = state.now;
    state.propose(record(&app, pulled("linux/arm64", began))).unwrap();
    state.now = began.after(Duration::from_hours(1));

    state.propose(record(&app, pulled("linux/amd64", Timestamp(u64::MAX)))).unwrap();
    let attestation =
        PulledPlatform { pulled_at: None, attestation_pulled_at: Some(began), ..pulled("linux/amd64", began) };
    state.propose(record(&app, attestation)).unwrap();

    let amd64 = PulledPlatform { attestation_pulled_at: Some(began), ..pulled("linux/amd64", state.now) };
    assert_eq!(read(&state, &app), [amd64, pulled("linux/arm64", began)]);
}

#[test]
fn the_number_of_platforms_and_their_names_are_bounded() {
    let (mut state, app) = with_cached_image();
    for number in 1..=40 {
        state.propose(record(&app, pulled(&format!("linux/{number}"), Timestamp(number)))).unwrap();
    }
    state.propose(record(&app, pulled(&"x".repeat(65), state.now))).unwrap();

    let platforms = read(&state, &app);
    assert_eq!((platforms.len(), platforms[0].name.as_str()), (32, "linux/40"));

    let unknown = PlatformsQuery { group: GroupId(9), ..app };
    state.assert_refused(record(&unknown, pulled("linux/amd64", state.now)), Refusal::NoGroup(unknown.group));
}

#[test]
fn the_record_is_kept_while_a_platform_is_in_use_and_its_repository_is_known() {
    let (mut state, app) = with_cached_image();
    let unknown = PlatformsQuery { name: FullName::from_stored("a.io/b"), ..app };
    for repository in [&app, &unknown] {
        state.propose(record(repository, pulled("linux/amd64", state.now))).unwrap();
    }

    state.sweep_after_days(89);
    assert_eq!([read(&state, &app).len(), read(&state, &unknown).len()], [1, 0]);

    state.sweep_after_days(2);
    assert_eq!(read(&state, &app), []);
}
