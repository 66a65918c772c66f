//! What maintainers can still do with files and commands when only an admin may change what binds other groups.

use super::console::Console;

const LEAD: [&str; 2] = ["--token-file", "lead.token"];

/// A server with the group `shop`, and a maintainer of `group` in `lead.token`.
async fn with_maintainer_of(group: &str) -> Console {
    let console = Console::new().await;
    console.does(&["group", "create", "shop"]);
    console.does(&["token", "create", "lead", "--group", group, "--role", "maintainer", "--out", "lead.token"]);
    console
}

#[tokio::test(flavor = "multi_thread")]
async fn a_maintainer_s_file_may_repeat_the_inherited_rules_and_add_only_local_ones() {
    let console = with_maintainer_of("default").await;
    console.does(&["rule", "create", "deny **/centos", "--yes"]);
    let apply = |more: &str| {
        let file = format!("[[group]]\npath = 'default'\nrules = [{{ effect = 'deny', image = '**/centos' }}, {more}]");
        console.env.write("rules.toml", &file);
        console.types(&[&["apply", "-f", "rules.toml", "--yes"][..], &LEAD].concat())
    };

    let refused = apply("{ effect = 'deny', image = '**/java' }");
    assert!(refused.err.contains("add \"in all\" to keep the rule local, or ask an admin"), "{refused:?}");
    let applied = apply("{ effect = 'deny', image = '**/java', registry = 'all' }");
    assert_eq!(applied.code, Some(0), "{applied:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_needs_an_admin_once_and_then_stays_in_a_maintainer_s_file() {
    let console = with_maintainer_of("shop").await;
    let as_lead = |arguments: &[&str]| console.types(&[arguments, &LEAD].concat());
    let url = console.env.upstream.url();
    let create = ["upstream", "create", "mirror", &url, "--registry", "2", "--stands-for", "docker.io", "--yes"];

    let refused = as_lead(&create);
    assert!(refused.err.contains("off as docker.io, which only an admin can do"), "{refused:?}");
    console.does(&[&create[..], &["--description", "original"]].concat());

    let file = as_lead(&["export"]).out;
    assert!(file.contains("docker.io") && file.contains("original"), "{file}");
    console.env.write("shop.toml", &file.replace("original", "edited"));
    let applied = as_lead(&["apply", "-f", "shop.toml", "--yes"]);
    assert_eq!(applied.code, Some(0), "{applied:?}");

    assert_eq!(as_lead(&["upstream", "approve", "mirror"]).code, Some(1));
    assert!(console.does(&["upstream", "approve", "mirror"]).starts_with("Approved the host of upstream"));
}
