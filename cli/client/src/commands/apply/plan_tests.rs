use roadstead_api::{
    FullRegistry, Group, Registry, RegistryUpstream, Rule, Time, Upstream, UpstreamPosition, UpstreamSpec,
};
use roadstead_proto::configuration::rule as domain;

use super::*;
use crate::commands::apply::file::parse;

const HUB: &str = "[[upstream]]\nname = 'hub'\nurl = 'https://hub.example'\n";
const MCR: &str = "[[upstream]]\nname = 'mcr'\nurl = 'https://mcr.example'\n";

fn desired(text: &str) -> DesiredState {
    parse(text, &|name| (name == "PASSWORD").then(|| "hunter2".into())).unwrap()
}

/// An upstream of the group `default`.
fn upstream(id: u64, name: &str) -> FullUpstream {
    let common = Upstream {
        id,
        group_id: 1,
        name: name.to_owned(),
        url: format!("https://{name}.example"),
        ..Upstream::default()
    };
    FullUpstream { common, ttl_seconds: 86_400, ..FullUpstream::default() }
}

fn registry(id: u64, group_id: u64, name: &str, links: &[(u64, u64)]) -> FullRegistry {
    let link = |(position, (id, upstream_id)): (u32, &(u64, u64))| RegistryUpstream {
        id: *id,
        position,
        upstream_id: *upstream_id,
    };
    FullRegistry {
        common: Registry { id, group_id, name: name.to_owned(), ..Registry::default() },
        registry_upstreams: (1..).zip(links).map(link).collect(),
        ..FullRegistry::default()
    }
}

/// Group `default` with registry `ci` (7) over `hub` (1, link 11) and `quay` (2, link 12).
fn actual() -> ServerState {
    let group = |id, path: &str| Group { id, path: path.to_owned(), created_at: Time::default() };
    ServerState {
        groups: vec![group(1, "default"), group(2, "a/b")],
        upstreams: vec![upstream(1, "hub"), upstream(2, "quay")],
        registries: vec![registry(7, 1, "ci", &[(11, 1), (12, 2)])],
        ..ServerState::default()
    }
}

fn lines(text: &str, actual: &ServerState) -> Vec<String> {
    planned(text, actual, Permission::default()).lines().map(str::to_owned).collect()
}

fn planned(text: &str, actual: &ServerState, permission: Permission) -> Plan {
    plan(&desired(text), actual, permission).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn refused(text: &str, actual: &ServerState) -> String {
    plan(&desired(text), actual, Permission::default()).unwrap_err().to_string()
}

#[test]
fn an_unchanged_file_has_no_steps() {
    for text in [
        "",
        HUB,
        "[[group]]\npath = 'default'\nrules = []",
        "[[registry]]\nname = 'ci'",
        "[[registry]]\nname = 'ci'\ngroup = '1'\nupstreams = ['hub', 'quay']",
        "[[registry]]\nname = 'ci'\ndescription = ''\nanonymous_pull = false",
        "[[upstream]]\nname = 'hub'\nurl = 'https://hub.example/v2/'\nttl = '24h'\non_error = 'stop'\nfilters = []",
    ] {
        assert_eq!(lines(text, &actual()), [""; 0], "{text}");
    }
}

#[test]
fn each_difference_is_a_line() {
    for (text, expected) in [
        ("[[registry]]\nname = 'new'", &["+ registry default/new"][..]),
        ("[[group]]\npath = 'new'\n[[registry]]\nname = 'ci'\ngroup = 'new'", &["+ group new", "+ registry new/ci"]),
        (
            "[[group]]\npath = 'default'\ncleanup_policy = {}",
            &["~ group default: cleanup_policy.enabled nothing -> true"],
        ),
        ("[[registry]]\nname = 'ci'\ngroup = 'new/group'", &["+ group new/group", "+ registry new/group/ci"]),
        (
            "[[registry]]\nname = 'ci'\ndescription = 'for jobs'\nanonymous_pull = true",
            &[
                "~ registry default/ci: description nothing -> for jobs",
                "~ registry default/ci: anonymous_pull false -> true",
            ],
        ),
        (
            "[[upstream]]\nname = 'hub'\nurl = 'https://hub.example'\nttl = '12h'\non_error = 'next'",
            &["~ upstream default/hub: ttl 24h -> 12h", "~ upstream default/hub: on_error stop -> next"],
        ),
        (
            "[[upstream]]\nname = 'hub'\nurl = 'https://hub.example'\nfilters = [{effect = 'deny', image = 'a/**'}]",
            &["~ upstream default/hub: filter + deny a/**"],
        ),
        (
            "[[registry]]\nname = 'ci'\nupstreams = ['quay', 'hub']",
            &["~ registry default/ci: upstream quay is number 1"],
        ),
        ("[[registry]]\nname = 'ci'\nupstreams = ['quay']", &["- registry default/ci: upstream hub"]),
        (
            "[[registry]]\nname = 'ci'\nupstreams = []",
            &["- registry default/ci: upstream quay", "- registry default/ci: upstream hub"],
        ),
    ] {
        assert_eq!(lines(text, &actual()), expected, "{text}");
    }
}

#[test]
fn the_plan_names_the_host_that_a_new_upstream_stands_for() {
    let text = format!("{MCR}stands_for = 'docker.io'\n[[registry]]\nname = 'new'\nupstreams = ['mcr']");
    assert_eq!(lines(&text, &actual())[1], "+ upstream default/mcr: https://mcr.example, stands for docker.io");
}

#[test]
fn a_new_upstream_is_shown_with_the_first_registry_that_lists_it() {
    let text = format!(
        "{MCR}[[registry]]\nname = 'ci'\nupstreams = ['mcr', 'hub', 'quay']\n[[registry]]\nname = 'new'\nupstreams = ['mcr']"
    );
    assert_eq!(
        lines(&text, &actual()),
        [
            "+ registry default/new",
            "+ upstream default/mcr: https://mcr.example",
            "+ registry default/ci: upstream mcr",
            "~ registry default/ci: upstream mcr is number 1",
            "+ registry default/new: upstream mcr",
        ]
    );
}

#[test]
fn passwords_are_sent_only_with_visible_changes() {
    let mut actual = actual();
    actual.upstreams[0].common.username = Some("me".to_owned());
    let upstream = |rest: &str| format!("[[upstream]]\nname = 'hub'\n{rest}");
    let as_it_is = upstream("url = 'https://hub.example'\nusername = 'me'\npassword_env = 'PASSWORD'");
    assert_eq!(lines(&as_it_is, &actual), [""; 0]);
    assert_eq!(lines(&upstream("url = 'https://hub.example'\nusername = 'me'"), &actual), [""; 0]);
    assert_eq!(
        lines(&upstream("url = 'https://hub.example'\nusername = 'me'\npassword_env = 'ABSENT'"), &actual),
        [""; 0]
    );

    let rotate = Permission { rotate_passwords: true, ..Permission::default() };
    for (text, permission, said) in [
        (as_it_is, rotate, "the password is sent again from the environment variable PASSWORD, to https://hub.example"),
        (
            upstream("url = 'https://hub.example'\nusername = 'you'\npassword_env = 'PASSWORD'"),
            Permission::default(),
            "username me -> you, with its password from the environment variable PASSWORD, to https://hub.example",
        ),
        (
            upstream("url = 'https://other.example'\nusername = 'me'\npassword_env = 'PASSWORD'"),
            Permission::default(),
            "the password is sent again from the environment variable PASSWORD, to https://other.example",
        ),
        (
            upstream(
                "url = 'https://hub.example'\ntoken_host = 'Git.example'\nusername = 'me'\npassword_env = 'PASSWORD'",
            ),
            Permission::default(),
            "the password is sent again from the environment variable PASSWORD, to https://hub.example and git.example",
        ),
    ] {
        let plan = planned(&text, &actual, permission);
        let Action::UpdateUpstream { credentials_of, .. } = &plan.0[0].action else { panic!("{plan:?}") };
        assert_eq!(*credentials_of, Some(0));
        assert!(plan.to_string().contains(said), "{plan}");
        assert!(!format!("{plan}{plan:?}").contains("hunter2"));
    }

    let moved = lines(&upstream("url = 'https://other.example'"), &actual);
    assert!(moved[1].ends_with("the stored credentials are removed with the old url"), "{moved:?}");

    let said = refused(&upstream("url = 'https://hub.example'\ntoken_host = 'git.example'"), &actual);
    assert!(said.contains("must be sent, because its token_host changes"), "{said}");
}

#[test]
fn passwords_that_must_be_sent_must_be_available() {
    let new = "[[upstream]]\nname = 'new'\nurl = 'https://new.example'\nusername = 'me'\n";
    let listed = "[[registry]]\nname = 'ci'\nupstreams = ['hub', 'quay', 'new']";
    let said = refused(&format!("{new}{listed}"), &actual());
    assert_eq!(
        said,
        "the password of upstream default/new must be sent, because the upstream is new; set `password_file` or \
         `password_env`"
    );
    let said = refused(&format!("{new}password_env = 'ABSENT'\n{listed}"), &actual());
    assert!(said.contains("environment variable ABSENT, which is not set"), "{said}");
    let said = refused("[[upstream]]\nname = 'hub'\nurl = 'https://hub.example'\nusername = 'me'", &actual());
    assert!(said.contains("because its user name changes"), "{said}");
}

#[test]
fn ambiguous_files_are_rejected() {
    let mut twins = actual();
    twins.upstreams[1].common.name = "hub".to_owned();

    for (text, actual, said) in [
        (format!("{HUB}{HUB}"), actual(), "the file declares upstream default/hub twice"),
        (format!("{HUB}{HUB}group = '1'"), actual(), "the file declares upstream default/hub twice"),
        (HUB.to_owned(), twins, "upstream default/hub is ambiguous"),
        ("webhook = []".to_owned(), actual(), "the file declares webhooks, which requires a token"),
        (
            "identity_provider = []".to_owned(),
            actual(),
            "the file declares `identity_provider` or `gitlab`, which requires",
        ),
        (
            "[[registry]]\nname = 'ci'\nupstreams = ['absent']".to_owned(),
            actual(),
            "registry default/ci lists upstream `absent`, which is neither",
        ),
        (
            format!("{MCR}group = 'a/b'\n[[registry]]\nname = 'ci'\nupstreams = ['mcr']"),
            actual(),
            "registry default/ci lists upstream `mcr`, which is neither",
        ),
    ] {
        let refused = refused(&text, &actual);
        assert!(refused.starts_with(said), "{refused}");
    }
}

#[test]
fn only_pruning_deletes_and_only_in_groups_that_are_named() {
    let mut actual = actual();
    actual.registries.push(registry(8, 1, "old", &[]));
    actual.registries.push(registry(9, 2, "foreign", &[]));
    let text = format!("{HUB}[[registry]]\nname = 'ci'\nupstreams = ['hub']");
    assert_eq!(planned(&text, &actual, Permission::default()).deletions(), 0);
    let plan = planned(&text, &actual, Permission { prune: true, ..Permission::default() });
    assert_eq!(
        plan.lines().collect::<Vec<_>>(),
        [
            "- registry default/ci: upstream quay",
            "- registry default/old",
            "- upstream default/quay: https://quay.example"
        ]
    );
    assert_eq!(plan.deletions(), 2);
}

#[test]
fn an_upstream_that_is_only_listed_is_not_pruned() {
    // `hub` is declared in another file. This file only lists it.
    let text = "[[registry]]\nname = 'ci'\nupstreams = ['hub']";
    let plan = planned(text, &actual(), Permission { prune: true, ..Permission::default() });
    let deleted: Vec<&Action> = plan
        .0
        .iter()
        .map(|step| &step.action)
        .filter(|action| matches!(action, Action::DeleteUpstream { .. }))
        .collect();
    assert_eq!(deleted, [&Action::DeleteUpstream { id: 2 }], "{plan}");
}

#[test]
fn an_upstream_can_be_shared_with_another_group_and_is_not_pruned_then() {
    let mut actual = actual();
    actual.registries.push(registry(8, 2, "guest", &[]));
    let text = "[[registry]]\ngroup = 'a/b'\nname = 'guest'\nupstreams = [{ group = 'default', name = 'hub' }]";
    assert_eq!(lines(text, &actual), ["+ registry a/b/guest: upstream hub"]);
    assert!(refused("[[registry]]\ngroup = 'a/b'\nname = 'guest'\nupstreams = ['hub']", &actual).contains("group ="));
    actual.registries[1] = registry(8, 2, "guest", &[(21, 1)]);
    actual.upstreams[0].registry_upstreams = vec![UpstreamPosition { id: 21, registry_id: 8, position: 1 }];
    let plan = planned(
        "[[registry]]\nname = 'ci'\nupstreams = []",
        &actual,
        Permission { prune: true, ..Permission::default() },
    );
    let deleted =
        plan.0.iter().map(|step| &step.action).filter(|action| matches!(action, Action::DeleteUpstream { .. }));
    assert_eq!(deleted.collect::<Vec<_>>(), [&Action::DeleteUpstream { id: 2 }]);
}

#[test]
fn an_upstream_that_is_declared_outlives_its_registry() {
    let plan = planned(HUB, &actual(), Permission { prune: true, ..Permission::default() });
    let actions: Vec<&Action> = plan.0.iter().map(|step| &step.action).collect();
    assert!(matches!(actions[0], Action::SetUpstreams { upstreams, .. } if upstreams.is_empty()), "{plan:?}");
    assert_eq!(actions[1..], [&Action::DeleteRegistry { id: 7 }, &Action::DeleteUpstream { id: 2 }]);
}

#[test]
fn filters_are_sent_as_a_whole() {
    let rules = |text: &str| desired(&format!("{HUB}filters = [{text}]")).upstreams.remove(0).settings.filters;
    let mut actual = actual();
    actual.upstreams[0].filters = rules("{effect = 'allow', image = 'b'}").unwrap();
    let desired = "{effect = 'deny', image = 'a', tag = '1'}";
    let plan = planned(&format!("{HUB}filters = [{desired}]"), &actual, Permission::default());
    let fields = Box::new(UpstreamSpec { filters: rules(desired), ..UpstreamSpec::default() });
    assert_eq!(plan.0[0].action, Action::UpdateUpstream { id: 1, fields, credentials_of: None });
    assert!(
        plan.to_string().contains("filter + deny a:1\n") && plan.to_string().contains("filter - allow b\n"),
        "{plan}"
    );
}

#[test]
fn the_rules_of_a_group_are_replaced_and_only_prune_removes_a_manual_pin() {
    let pin = format!("pin a.io/b:1 to sha256:{}", "0".repeat(64));
    let mut actual = actual();
    actual.rules.insert(1, ["deny a.io/b", &pin].map(|text| Rule::from(&text.parse::<domain::Rule>().unwrap())).into());
    assert_eq!(lines("[[group]]\npath = 'default'", &actual), [""; 0]);

    let text = "[[group]]\npath = 'default'\nrules = [{effect = 'deny', image = 'a.io/c', registry = 'ci'}]";
    assert_eq!(
        lines(text, &actual),
        ["~ group default: rule + deny a.io/c in ci", "~ group default: rule - deny a.io/b"]
    );
    for (prune, removed) in [(false, vec![]), (true, vec![pin])] {
        let plan = planned(text, &actual, Permission { prune, ..Permission::default() });
        let Action::ChangeRules { change, .. } = &plan.0[0].action else { panic!("{plan}") };
        assert_eq!((plan.0.len(), &change.remove), (1, &removed), "{plan}");
    }
    assert!(refused(&format!("{text}\n[[group]]\npath = '1'"), &actual).contains("group default"));
}

#[test]
fn differences_of_filters_are_listed() {
    let rules = |text: &str| -> Vec<Rule> {
        let file = format!("[[upstream]]\nname = 'hub'\nurl = 'https://hub.example'\nfilters = [{text}]");
        desired(&file).upstreams.remove(0).settings.filters.unwrap()
    };
    let rule = |image: &str, more: &str| format!("{{effect = 'deny', image = '{image}'{more}}},");
    let a = rule("a", "");
    let b = rule("b", "");
    let c = rule("c", "");

    for (now, wanted, expected) in [
        (a.clone(), rule("a", ", reason = 'old'"), &["filter deny a: reason nothing -> old"][..]),
        (rule("a", ", instead = 'c'"), rule("a", ", instead = 'd'"), &["filter deny a: instead c -> d"]),
        (format!("{a}{b}"), format!("{b}{a}"), &["filter deny a is number 2"]),
        (format!("{a}{b}{c}"), format!("{a}{c}"), &["filter - deny b"]),
        (format!("{a}{a}"), a.clone(), &["filter - deny a"]),
        (format!("{a}{b}"), format!("{c}{b}"), &["filter + deny c", "filter - deny a"]),
    ] {
        let mut actual = actual();
        actual.upstreams[0].filters = rules(&now);
        let text = format!("[[upstream]]\nname = 'hub'\nurl = 'https://hub.example'\nfilters = [{wanted}]");
        let expected: Vec<String> = expected.iter().map(|line| format!("~ upstream default/hub: {line}")).collect();
        assert_eq!(lines(&text, &actual), expected, "{now} -> {wanted}");
    }
}

#[test]
fn credentials_are_removed_by_an_empty_user_name() {
    let text = "[[upstream]]\nname = 'hub'\nurl = 'https://hub.example'\nusername = ''";
    assert_eq!(lines(text, &actual()), [""; 0]);
    let mut signed = actual();
    signed.upstreams[0].common.username = Some("me".to_owned());
    let plan = planned(text, &signed, Permission::default());
    assert_eq!(plan.to_string(), "~ upstream default/hub: the stored credentials are removed\n");
    assert_eq!(plan.0[0].action, Action::UpdateUpstream { id: 1, fields: Box::default(), credentials_of: Some(0) });
}

#[test]
fn tokens_of_another_group_get_an_explanation() {
    let actual = ServerState { confined_to: Some(2), ..actual() };
    let said = refused("[[registry]]\nname = 'new'", &actual);
    assert!(said.starts_with("the token belongs to group a/b and cannot change group default"), "{said}");
    assert!(said.contains("set `group = \"a/b\"`"), "{said}");
    assert_eq!(lines("[[registry]]\nname = 'new'\ngroup = 'a/b'", &actual), ["+ registry a/b/new"]);
}

#[test]
fn the_upstreams_of_a_registry_whose_list_is_left_out_are_not_pruned() {
    let mut actual = actual();
    actual.upstreams.push(upstream(3, "loose"));
    let plan = planned("[[registry]]\nname = 'ci'", &actual, Permission { prune: true, ..Permission::default() });
    let actions: Vec<&Action> = plan.0.iter().map(|step| &step.action).collect();
    assert_eq!(actions, [&Action::DeleteUpstream { id: 3 }], "{plan}");
}

#[test]
fn the_file_of_the_documentation_does_what_it_says() {
    let page = include_str!("../../../../../docs/guides/configuration-as-code.md");
    let between = |from: &str, to: &str| page.split_once(from).unwrap().1.split_once(to).unwrap().0;
    let file = between("`roadstead.toml`:\n\n```toml\n", "```");
    let desired = parse(file, &|name| (name == "HUB_PASSWORD").then(|| "hunter2".into())).unwrap();
    let empty = ServerState { registries: Vec::new(), upstreams: Vec::new(), is_only_group: true, ..actual() };
    let plan = plan(&desired, &empty, Permission::default()).unwrap();
    assert_eq!(plan.to_string(), between("--dry-run\n", "\nNothing was changed"));
}

#[test]
fn anonymous_pulls_from_an_upstream_of_another_group_need_a_confirmation() {
    let mut actual = actual();
    let mut inner = upstream(3, "inner");
    inner.common.group_id = 2;
    actual.upstreams.push(inner);
    let text = "[[registry]]\nname = 'ci'\nanonymous_pull = true\n\
                upstreams = ['hub', 'quay', { group = 'a/b', name = 'inner' }]";

    let opens = "registry default/ci allows anonymous pulls and uses upstream a/b/inner from another group";
    assert!(refused(text, &actual).starts_with(opens));

    let confirmed = Permission { open_shared_upstreams: true, ..Permission::default() };
    let opened =
        "+ registry default/ci: clients without a token can pull from upstream a/b/inner, using its stored password";
    assert!(planned(text, &actual, confirmed).lines().any(|line| line == opened));

    // The other way round: it uses the upstream already.
    actual.registries[0] = registry(7, 1, "ci", &[(11, 1), (13, 3)]);
    assert!(refused("[[registry]]\nname = 'ci'\nanonymous_pull = true", &actual).starts_with(opens));
    assert_eq!(
        lines("[[registry]]\nname = 'ci'\nanonymous_pull = true\nupstreams = ['hub']", &actual),
        ["~ registry default/ci: anonymous_pull false -> true", "- registry default/ci: upstream inner"]
    );
}

#[test]
fn a_new_upstream_of_another_group_is_not_opened_without_a_confirmation() {
    let guest = "[[registry]]\nname = 'guest'\ngroup = 'a/b'\nupstreams = [{ group = 'default', name = 'mcr' }]\n";
    let owner = "[[registry]]\nname = 'ci'\nupstreams = ['hub', 'quay', 'mcr']\n";
    let open = format!("{guest}anonymous_pull = true\n{owner}{MCR}");
    assert!(refused(&open, &actual()).contains("--open-shared-upstreams"));
}

#[test]
fn another_name_for_an_existing_upstream_is_refused_before_any_change() {
    let text =
        "[[upstream]]\nname = 'new'\nurl = 'https://hub.example'\n[[registry]]\nname = 'ci'\nupstreams = ['new']";
    assert!(refused(text, &actual()).contains("duplicates the existing upstream `hub`"));
}

#[test]
fn the_teams_of_a_group_become_those_of_the_file() {
    let mut actual = actual();
    let teams = [("old", "a"), ("same", "b")].map(|(name, member)| (name.to_owned(), vec![member.to_owned()]));
    actual.teams.insert(1, roadstead_api::Teams { teams: teams.into() });
    let file = desired("[[group]]\npath = 'default'\nteams = { same = ['b'], new = ['c'] }");
    let plan = plan(&file, &actual, Permission::default()).unwrap();
    let Action::ChangeTeams { change, .. } = &plan.0[0].action else { panic!("{plan}") };
    assert_eq!(serde_json::json!(change.teams), serde_json::json!({ "new": ["c"], "old": [], "same": ["b"] }));
    assert_eq!(plan.lines().count(), 2, "{plan}");
}

/// This would take minutes if each object were compared with every other.
#[test]
fn ten_thousand_registries_are_planned() {
    let tables = |id: u64| {
        format!(
            "[[upstream]]\nname = 'u{id}'\nurl = 'https://u{id}.example'\n[[registry]]\nname = 'r{id}'\nupstreams = ['u{id}']\n"
        )
    };
    let text: String = (1..=10_000).map(tables).collect();
    let first_half = ServerState {
        upstreams: (1..=5000).map(|id| upstream(id, &format!("u{id}"))).collect(),
        registries: (1..=5000).map(|id| registry(id, 1, &format!("r{id}"), &[(id, id)])).collect(),
        ..actual()
    };

    let plan = planned(&text, &first_half, Permission { prune: true, ..Permission::default() });

    assert_eq!((plan.0.len(), plan.deletions()), (15_000, 0));
}
