//! Which changes call for a backup.

use std::time::Duration;

use roadstead_proto::configuration::decision::{DecisionKind, DigestDecision};
use roadstead_proto::configuration::registry::{GroupId, RegistryId, TokenId, UpstreamId};
use roadstead_proto::configuration::team::Team;
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::command::{Bootstrap, Command, CreateToken, UpdateRegistry};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::security_change::SecurityChange::{self, Recall, Revocation};

use crate::state_fixture::{MANY, StateFixture, anonymous_upstream};

const GROUP: GroupId = GroupId(1);
const REGISTRY: RegistryId = RegistryId(1);

fn installation() -> StateFixture {
    let mut state = StateFixture::new();
    let upstreams = vec![anonymous_upstream("a")];
    let bootstrap =
        Bootstrap { group_path: "default".into(), registry_name: "all".into(), upstreams, auto_upstreams: false };
    assert_eq!(recorded(&mut state, Command::Bootstrap(bootstrap)), None);
    state
}

/// Applies a command, and returns the security change that gateways see afterwards.
#[track_caller]
fn recorded(state: &mut StateFixture, command: Command) -> Option<SecurityChange> {
    state.propose(command).unwrap();

    let configuration = state.configuration();
    if configuration.last_recall == state.revision {
        return Some(Recall);
    }
    (configuration.last_revocation == state.revision).then_some(Revocation)
}

#[test]
fn removing_a_secret_calls_for_a_backup_but_a_command_without_effect_does_not() {
    let mut state = installation();
    let (id, hash) = (TokenId(1), TokenHash::of("first"));
    let name = "runner".parse().unwrap();
    let create =
        CreateToken { name, hash, group: GROUP, role: Role::Reader, expires_at: None, check: None, all_groups: false };
    assert_eq!(recorded(&mut state, Command::CreateToken(create)), None);

    let overlap = Duration::from_hours(1);
    let rotate = Command::RotateToken { id, hash: TokenHash::of("second"), expires_at: None, overlap };
    assert_eq!(recorded(&mut state, rotate), Some(Revocation));
    assert_eq!(recorded(&mut state, Command::RevokeToken(id)), Some(Revocation));
    state.assert_refused(Command::RevokeToken(id), Refusal::NoToken(id));

    // Every gateway sets the admin token when it starts.
    for expected in [Some(Revocation), None] {
        assert_eq!(recorded(&mut state, Command::SetAdminToken(TokenHash::of("admin"))), expected);
    }
}

#[test]
fn a_change_of_what_is_served_calls_for_a_backup() {
    let mut state = installation();
    let recall = DigestDecision::new(DecisionKind::Recalled, Digest::sha256(b"compromised"));
    let team = Team { name: "shop".to_owned(), members: vec!["shop/*".parse().unwrap()] };
    let closed = UpdateRegistry { anonymous_pull: Some(false), ..UpdateRegistry::of(REGISTRY) };
    let described = UpdateRegistry { description: Some("For CI".parse().ok()), ..UpdateRegistry::of(REGISTRY) };
    let upstreams = vec![UpstreamId(2)];
    state.propose(Command::UpdateRegistry(UpdateRegistry { anonymous_pull: Some(true), ..closed.clone() })).unwrap();

    for (command, expected) in [
        (
            Command::ChangeDecisions {
                group: None,
                add: vec![recall],
                remove: Vec::new(),
                hold: Vec::new(),
                removes_only_local: false,
            },
            Some(Recall),
        ),
        (Command::ChangeTeams { group: GROUP, teams: vec![team] }, Some(Revocation)),
        (Command::UpdateRegistry(closed), Some(Revocation)),
        (Command::UpdateRegistry(described), None),
        (Command::CreateUnlinkedUpstream { group: GROUP, settings: anonymous_upstream("b") }, None),
        (
            Command::ReplaceLinks { registry: REGISTRY, upstreams, at_most: MANY, across_groups: false },
            Some(Revocation),
        ),
    ] {
        assert_eq!(recorded(&mut state, command.clone()), expected, "{command:?}");
    }
}
