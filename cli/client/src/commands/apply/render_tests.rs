use proptest::prelude::*;
use roadstead_api::{Effect, Group, OnError, OnNotFound, Registry, RegistryUpstream, Time, Upstream, UpstreamPosition};
use roadstead_proto::configuration::rule as domain;

use super::*;
use crate::commands::apply::file::parse;
use crate::commands::apply::plan::plan;
use crate::commands::apply::steps::Permission;

fn group(id: u64, path: &str) -> Group {
    Group { id, path: path.to_owned(), created_at: Time::default() }
}

fn group_rules() -> Vec<Rule> {
    let pin = format!("pin a.io/b:1 to sha256:{}", "0".repeat(64));
    let texts = ["replace a.io/** with b.io/c/** in \"my ci\" from 2030-01-01 for shop", "cooldown ** 3d strict", &pin];
    texts.map(|text| Rule::from(&text.parse::<domain::Rule>().unwrap())).into()
}

/// Arbitrary server state, with names that need quoting.
fn any_actual() -> impl Strategy<Value = ServerState> {
    let text = "[a-zäß'\"\\\\\\n\\t #={}\\[\\]]{0,12}";
    let upstream = (text, text, 0..1_000_000_u64, 0..1_000_000_u64, any::<bool>(), prop::option::of("[a-z]{1,8}"));
    (prop::collection::vec(upstream, 0..5), prop::collection::vec((text, text, any::<bool>()), 0..4))
        .prop_map(|(upstreams, registries)| ServerState {
            groups: vec![group(1, "default"), group(2, "a/b")],
            rules: [(1, group_rules()), (2, Vec::new())].into(),
            upstreams: (1..)
                .zip(upstreams)
                .map(|(id, (name, description, ttl_seconds, stale_if_error_seconds, next, username))| {
                    FullUpstream {
                        ttl_seconds,
                        stale_if_error_seconds,
                        on_error: if next { OnError::Next } else { OnError::Stop },
                        on_not_found: if next { OnNotFound::Gone } else { OnNotFound::Stale },
                        filters: vec![Rule {
                            effect: if next { Effect::Allow } else { Effect::Deny },
                            tag: next.then(|| "3.*".to_owned()),
                            // One line, as the server requires.
                            reason: Some(format!("r{}", description.replace(char::is_control, ""))),
                            ..Rule::from(&"deny library/**".parse::<domain::Rule>().unwrap())
                        }],
                        owns: if next { vec!["platform/**".to_owned()] } else { vec![] },
                        hardened: next,
                        fall_through: !next,
                        counterparts: if next { vec!["golang:* = golang:1.25-dev".to_owned()] } else { vec![] },
                        common: Upstream {
                            id,
                            group_id: 1 + id % 2,
                            name: format!("{id}{}", name.replace(char::is_control, "")),
                            url: format!("https://upstream-{id}.example"),
                            username,
                            description: Some(description).filter(|text| !text.is_empty()),
                            ..Upstream::default()
                        },
                        ..FullUpstream::default()
                    }
                })
                .collect(),
            registries: (1..)
                .zip(registries)
                .map(|(id, (name, description, anonymous_pull))| FullRegistry {
                    common: Registry {
                        id,
                        group_id: 1 + id % 2,
                        name: format!("{id}{}", name.replace(char::is_control, "")),
                        description: Some(description).filter(|text| !text.is_empty()),
                        ..Registry::default()
                    },
                    anonymous_pull,
                    ..FullRegistry::default()
                })
                .collect(),
            ..ServerState::default()
        })
        .prop_map(|mut actual| {
            let upstreams: Vec<u64> = actual.upstreams.iter().map(|upstream| upstream.id()).collect();
            for registry in &mut actual.registries {
                let id = registry.id();
                let link = |(position, upstream_id): (u32, &u64)| RegistryUpstream {
                    id: 100 * id + upstream_id,
                    position,
                    upstream_id: *upstream_id,
                };
                registry.registry_upstreams = (1..).zip(upstreams.iter().rev()).map(link).collect();
            }
            actual
        })
}

proptest! {
    #[test]
    fn applying_an_export_changes_nothing(actual in any_actual(), prune: bool) {
        let text = file(&actual, None).map_err(|error| TestCaseError::fail(error.to_string()))?;
        let desired = parse(&text, &|_| None).map_err(|error| TestCaseError::fail(format!("{error}\n{text}")))?;
        let permission = Permission { prune, ..Permission::default() };
        let planned = plan(&desired, &actual, permission).map_err(|error| TestCaseError::fail(error.to_string()))?;
        prop_assert!(planned.0.is_empty(), "{}\n{}", planned, text);
        prop_assert_eq!(&desired.rules[0].rules, &Some(group_rules()));
        prop_assert_eq!(desired.upstreams.len(), actual.upstreams.len());
        prop_assert_eq!(desired.registries.len(), actual.registries.len());
    }
}

#[test]
fn an_export_is_readable() {
    let upstream = FullUpstream {
        common: Upstream {
            id: 3,
            group_id: 1,
            name: "hub".to_owned(),
            url: "https://registry-1.docker.io".to_owned(),
            username: Some("me".to_owned()),
            ..Upstream::default()
        },
        ttl_seconds: 86_400,
        stale_if_error_seconds: 604_800,
        registry_upstreams: vec![UpstreamPosition { id: 9, registry_id: 7, position: 1 }],
        ..FullUpstream::default()
    };
    let registry = FullRegistry {
        common: Registry { id: 7, group_id: 1, name: "ci".to_owned(), ..Registry::default() },
        registry_upstreams: vec![RegistryUpstream { id: 9, position: 1, upstream_id: 3 }],
        ..FullRegistry::default()
    };
    let actual = ServerState {
        groups: vec![group(1, "default")],
        rules: [(1, Vec::new())].into(),
        upstreams: vec![upstream],
        registries: vec![registry],
        ..ServerState::default()
    };

    let expected = "
[[upstream]]
group = \"default\"
name = \"hub\"
url = \"https://registry-1.docker.io\"
username = \"me\"
# password_env = \"…\"
description = \"\"
auth = \"password\"
auth_as = \"\"
auth_file = \"\"
ttl = \"24h\"
stale_if_error = \"168h\"
on_error = \"stop\"
on_not_found = \"stale\"
fall_through = false
stands_for = \"\"
host_only = false
token_host = \"\"
owns = []
hardened = false
counterparts = []
filters = []

[[registry]]
group = \"default\"
name = \"ci\"
description = \"\"
anonymous_pull = false
prefix = \"\"
official_images = false
auto_upstreams = false
upstreams = [\"hub\"]

[[group]]
path = \"default\"
rules = []
";

    assert_eq!(file(&actual, Some(1)).unwrap().strip_prefix(HEAD).unwrap(), expected);
    assert_eq!(file(&actual, Some(2)).unwrap(), HEAD);
}

#[test]
fn names_must_be_unique_in_an_export() {
    let upstream = |id, group_id| FullUpstream {
        common: Upstream { id, group_id, name: "hub".to_owned(), ..Upstream::default() },
        ..FullUpstream::default()
    };
    let groups = vec![group(1, "default")];
    let mut actual = ServerState { groups, upstreams: vec![upstream(1, 1), upstream(2, 2)], ..ServerState::default() };
    assert!(file(&actual, None).is_ok(), "another group may have one of that name");
    actual.upstreams.push(upstream(5, 1));
    let refused = file(&actual, None).unwrap_err().to_string();
    assert!(
        refused.starts_with("upstream default/hub is ambiguous, because upstreams 1 and 5 both have this name"),
        "{refused}"
    );
    assert!(refused.contains("`roadstead upstream update 5 --name NAME`"), "{refused}");
    assert!(file(&actual, Some(2)).is_ok());
}
