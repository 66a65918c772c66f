//! What starts and ends the hold of a repository.

use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::decision::{DecisionKind, DigestDecision};
use roadstead_proto::configuration::hold::Hold;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::MovedTagsQuery;
use roadstead_proto::time::DAY;
use roadstead_state::read;

use crate::state_fixture::{StateFixture, by_digest, tag};

/// A group that has pulled the image `bad` as `app:1`.
struct Incident {
    state: StateFixture,
    group: GroupId,
    upstream: UpstreamId,
}

impl Incident {
    fn new() -> Self {
        let mut state = StateFixture::new();
        let registry = state.registry("1", "ci");
        let upstream = state.upstream(registry, "a");
        state.pull_index(&tag(upstream, "app", "1"), b"bad", &[b"platform"]);
        Self { group: state.upstream_row(upstream).group, state, upstream }
    }

    fn name(&self, repository: &str) -> FullName {
        self.state.upstream_row(self.upstream).full_name(self.group, &repository.parse().unwrap())
    }

    /// Applies a command a day later.
    fn run(&mut self, command: Command) {
        self.state.now = self.state.now.after(DAY);
        self.state.propose(command).unwrap();
    }

    fn recall(&mut self, content: &[u8]) {
        self.run(recall(Some(self.group), content, true));
    }

    fn undo(&mut self, content: &[u8]) {
        let remove = vec![Digest::sha256(content)];
        self.run(Command::ChangeDecisions {
            group: Some(self.group),
            add: Vec::new(),
            remove,
            hold: Vec::new(),
            removes_only_local: false,
        });
    }

    fn accept(&mut self, all_groups: bool) {
        self.run(Command::AcceptRepository { group: self.group, name: self.name("app"), all_groups });
    }

    fn open_holds(&self) -> Vec<Hold> {
        self.state.configuration().holds.into_iter().filter(Hold::is_open).collect()
    }

    fn held(&self) -> Vec<FullName> {
        self.open_holds().into_iter().map(|hold| hold.name).collect()
    }
}

fn recall(group: Option<GroupId>, content: &[u8], starts_holds: bool) -> Command {
    let add =
        vec![DigestDecision { starts_holds, ..DigestDecision::new(DecisionKind::Recalled, Digest::sha256(content)) }];
    Command::ChangeDecisions { group, add, remove: Vec::new(), hold: Vec::new(), removes_only_local: false }
}

#[test]
fn a_hold_keeps_its_time_and_ends_when_its_last_recall_is_undone() {
    let mut incident = Incident::new();
    incident.state.pull_index(&tag(incident.upstream, "app", "2"), b"worse", &[]);
    incident.recall(b"bad");
    let since = incident.state.now;

    incident.recall(b"worse");
    incident.run(recall(Some(incident.group), b"worse", false));
    incident.undo(b"bad");
    assert_eq!(Vec::from_iter(incident.open_holds().iter().map(|hold| hold.since)), [since]);

    incident.undo(b"worse");
    assert_eq!(incident.held(), []);
    assert_eq!(incident.state.configuration().holds[0].ended_at, Some(incident.state.now));

    incident.state.now = incident.state.now.after(DAY * 90);
    incident.undo(b"anything");
    assert_eq!(incident.state.configuration().holds, []);
}

#[test]
fn a_repository_is_held_when_it_first_has_the_named_digest_but_not_for_a_platform() {
    let mut incident = Incident::new();
    incident.state.pull_index(&tag(incident.upstream, "victim", "1"), b"platform", &[]);
    incident.recall(b"bad");
    incident.state.pull_index(&by_digest(incident.upstream, "app", b"platform"), b"platform", &[]);
    assert_eq!(incident.held(), [incident.name("app")]);

    incident.state.pull_index(&tag(incident.upstream, "copy", "1"), b"bad", &[b"platform"]);
    assert_eq!(incident.held(), [incident.name("app"), incident.name("copy")]);
}

#[test]
fn only_a_person_holds_an_accepted_repository_again_for_the_same_digest() {
    let mut incident = Incident::new();
    incident.recall(b"bad");
    incident.accept(false);

    incident.run(Command::PurgeEntry(by_digest(incident.upstream, "app", b"bad")));
    incident.state.pull_index(&tag(incident.upstream, "app", "2"), b"bad", &[b"platform"]);
    incident.run(recall(Some(incident.group), b"bad", false));
    assert_eq!(incident.held(), []);

    incident.recall(b"bad");
    assert_eq!(incident.held(), [incident.name("app")]);
}

#[test]
fn a_group_cannot_end_a_hold_for_all_groups() {
    let mut incident = Incident::new();
    incident.run(recall(None, b"bad", true));
    incident.recall(b"bad");

    incident.accept(false);
    incident.undo(b"bad");
    assert_eq!(Vec::from_iter(incident.open_holds().iter().map(|hold| hold.group)), [None]);

    incident.accept(true);
    assert_eq!(incident.held(), []);
}

#[test]
fn a_recall_without_room_for_its_holds_is_incomplete() {
    let mut incident = Incident::new();
    for number in 0..30 {
        incident.state.pull_index(&tag(incident.upstream, &format!("copy{number}"), "1"), b"copied", &[]);
    }

    let mut recall_within = |per_group| {
        let command = Box::new(recall(Some(incident.group), b"copied", true));
        let quota = ConfigurationQuota { per_group, total: 1 << 20 };
        incident.run(Command::Within {
            quota,
            open_shared_upstreams: false,
            if_unchanged_since: None,
            remembers_removals: true,
            keeps_cooldowns: true,
            searched_max: None,
            command,
        });
        (incident.held().len(), incident.state.configuration().decisions[0].is_incomplete)
    };
    assert_eq!(recall_within(1000), (0, true));
    assert_eq!(recall_within(100_000), (30, false));
}

#[test]
fn a_large_repository_needs_no_more_rows_and_its_waiting_image_is_found() {
    let rows_after_recall = |tags: u32| {
        let mut incident = Incident::new();
        for number in 0..tags {
            incident.state.pull_index(&tag(incident.upstream, "app", &format!("c{number}")), b"bad", &[b"platform"]);
        }
        incident.recall(b"bad");

        let after = incident.state.now;
        incident.state.now = after.after(DAY);
        incident.state.pull_index(&tag(incident.upstream, "app", "latest"), b"worse", &[]);
        let query =
            MovedTagsQuery { upstream: incident.upstream, repository: "app".parse().unwrap(), after, group: None };
        assert_eq!(read::facts::moved_tags(&incident.state.rows, &query).unwrap().len(), 1);

        let configuration = incident.state.configuration();
        (configuration.holds.len(), configuration.decisions.len())
    };
    assert_eq!(rows_after_recall(20), rows_after_recall(2000));
}
