//! The pages mention groups only if the installation has several.

use roadstead_testkit::eventually;

use super::browser::{Browser, linked_pages};
use crate::test_env::{TAG, TestEnv};

/// The paths of the linked pages whose visible text mentions groups, other than GitLab's.
async fn pages_with_groups(browser: &Browser) -> Vec<String> {
    let mut paths = Vec::new();
    for (target, page) in linked_pages(browser).await {
        // The built-in documentation also covers installations with several groups.
        if target.starts_with("/ui/docs") || target.starts_with("/ui/assets/") {
            continue;
        }

        let text: String = page.html.split('<').filter_map(|tag| tag.split_once('>')).map(|(_, text)| text).collect();
        if text.replace("GitLab group", "").to_lowercase().contains("group") {
            paths.push(target.split(['?', '#']).next().unwrap().to_owned());
        }
    }

    paths.sort();
    paths
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_mention_groups_only_once_there_are_two() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;
    let admin = Browser::admin(&env, &roadstead).await;
    let maintainer = Browser::with_role(&env, &roadstead, "maintainer").await;
    let reader = Browser::with_role(&env, &roadstead, "reader").await;

    // Maintenance links to the page that creates the second group.
    assert_eq!(pages_with_groups(&admin).await, ["/ui/settings/groups", "/ui/settings/maintenance"]);
    assert_eq!(pages_with_groups(&maintainer).await, [""; 0]);
    assert_eq!(pages_with_groups(&reader).await, [""; 0]);

    // The first link to the audit log may have a filter that hides changes.
    let changes = "/ui/audit?kind=change";
    eventually("the token is in the log", async || admin.open(changes).await.html.contains("Role: reader")).await;
    assert!(!admin.open(changes).await.html.contains("Group: default"));

    admin.send("/ui/settings/groups", &[("path", "shop")]).await;
    let search = format!("/ui/who?image={}", env.image.digest());
    eventually("the search states its limit", async || maintainer.open(&search).await.html.contains("only your group"))
        .await;

    assert!(admin.open(changes).await.html.contains("Group: default"));
    let paths = pages_with_groups(&admin).await;
    for expected in ["/ui/help", "/ui/policy", "/ui/settings/tokens"] {
        assert!(paths.iter().any(|path| path == expected), "{expected} is not among {paths:?}");
    }
}
