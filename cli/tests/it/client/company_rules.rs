//! What `roadstead rule` shows of the company's rules, in `default` and in the groups that they bind.

use serde_json::{Value, json};

use super::console::Console;

const LEAD: [&str; 2] = ["--token-file", "lead.token"];

/// A server with the groups `shop` and `labs`, these rules in `default`, and a maintainer of `group` in `lead.token`.
async fn company(rules: &str, group: &str) -> Console {
    let console = Console::new().await;
    console.does(&["group", "create", "shop"]);
    console.does(&["group", "create", "labs"]);
    console.does(&["token", "create", "lead", "--group", group, "--role", "maintainer", "--out", "lead.token"]);

    let file = format!("[[group]]\npath = 'default'\nteams.guests = ['anonymous']\nrules = [{rules}]");
    console.env.write("company.toml", &file);
    console.does(&["apply", "-f", "company.toml", "--yes"]);
    console.until(|| console.json(&["whoami"])["is_only_group"] == false).await;
    console
}

fn as_lead(console: &Console, arguments: &[&str]) -> String {
    console.does(&[arguments, &LEAD].concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_sees_the_rules_that_bind_it_and_no_private_host_other_group_or_team() {
    let rules = r#"
        { effect = "cooldown", image = "**", delay = "3d" },
        { effect = "deny", image = "quay.io/**", reason = "not reviewed", instead = "secret.example/quay" },
        { effect = "warn", image = "**/centos", instead = "docker.io/library/rockylinux" },
        { effect = "allow", image = "quay.io/a/**", teams = ["group:labs", "group:sh*", "secret-team"] },
        { effect = "deny", image = "ghcr.io/**", teams = ["guests"] },
        { effect = "replace", image = "docker.io/library/node", instead = "dhi.io/node" },

        { effect = "deny", image = "secret.example/**" },
        { effect = "deny", image = "**.secret.example/**" },
        { effect = "replace", image = "docker.io/library/python", instead = "secret.example/python" },
        { effect = "allow", image = "quay.io/secret/**", teams = ["group:labs"] },
        { effect = "allow", image = "quay.io/secret/team", teams = ["secret-team"] },
        { effect = "allow", image = "quay.io/secret/guests", teams = ["anonymous"] },
        { effect = "deny", image = "gcr.io/secret/local", registry = "all" },
        { effect = "deny", image = "gcr.io/secret/expired", until = "2020-01-01" },
    "#;
    let console = company(rules, "shop").await;
    as_lead(&console, &["rule", "create", "deny mcr.microsoft.com/**", "--yes"]);

    let expected = "\
RULE
deny mcr.microsoft.com/**

RULE OF GROUP default (READ-ONLY)
cooldown ** 3d
deny quay.io/**
  not reviewed
warn **/centos
  use docker.io/library/rockylinux
allow quay.io/a/** for group:shop
deny ghcr.io/** for anonymous
replace docker.io/library/node with dhi.io/node

";
    let listed = as_lead(&console, &["rule", "list"]);
    assert!(listed.starts_with(expected), "{listed}");

    let found = as_lead(&console, &["rule", "list", "--search", "Reviewed"]);
    assert!(found.contains("deny quay.io/**") && !found.contains("mcr"), "{found}");
    assert_eq!(as_lead(&console, &["rule", "list", "--search", "secret"]), "No rules match.\n");

    let own: Value = serde_json::from_str(&as_lead(&console, &["rule", "list", "--output", "json"])).unwrap();
    let denial =
        json!({ "effect": "deny", "image": "mcr.microsoft.com/**", "tag": null, "instead": null, "reason": null });
    assert_eq!(own, json!([denial]));
    assert!(!as_lead(&console, &["export"]).contains("cooldown"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_to_an_inherited_rule_says_whose_it_is() {
    let console = company("{ effect = 'deny', image = 'quay.io/**' }", "shop").await;

    for verb in ["delete", "update"] {
        let refused = console.fails(1, &[&["rule", verb, "deny quay.io/**"], &LEAD[..]].concat());
        assert!(refused.contains("belongs to group `default`"), "{refused}");
    }
    assert!(as_lead(&console, &["rule", "show", "deny quay.io/**"]).contains("inherited from group `default`"));

    // The group's own copy of the rule is its own to delete.
    as_lead(&console, &["rule", "create", "deny quay.io/**", "--yes"]);
    as_lead(&console, &["rule", "delete", "deny quay.io/**", "--yes"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_company_is_told_which_of_its_rules_bind_all_groups() {
    let console = company("", "default").await;

    let added = console.does(&["rule", "create", "deny quay.io/**", "--yes"]);
    assert!(added.contains("It applies to the registries of all groups."), "{added}");
    let added = as_lead(&console, &["rule", "create", "deny ghcr.io/** in all", "--yes"]);
    assert!(added.contains("It is local"), "{added}");

    let expected = "RULE FOR ALL GROUPS\ndeny quay.io/**\n\nLOCAL RULE\ndeny ghcr.io/** in all\n";
    assert_eq!(console.does(&["rule", "list"]), expected);
    assert!(as_lead(&console, &["rule", "list"]).contains("Only an admin"));
    assert!(as_lead(&console, &["rule", "try", "deny gcr.io/**"]).contains("Only an admin"));
    assert!(console.does(&["group", "create", "more"]).contains("The rules of group `default` bind it too"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_marks_a_rule_that_the_company_overrules() {
    let rules = "{ effect = 'deny', image = 'quay.io/**' }, { effect = 'deny', image = 'secret.example/**' }";
    let console = company(rules, "shop").await;
    for rule in ["allow quay.io/a/b", "allow ghcr.io/a/b", "allow secret.example/a"] {
        as_lead(&console, &["rule", "create", rule, "--yes"]);
    }

    let listed = as_lead(&console, &["rule", "list"]);

    assert!(listed.contains("allow quay.io/a/b\n  Overruled: no effect where `deny quay.io/**` applies."), "{listed}");
    assert_eq!(listed.matches("Overruled").count(), 1, "a rule for a private host stays hidden: {listed}");
}
