//! Which requests `roadstead why` lists.

use roadstead_testkit::eventually;

use super::console::Console;
use crate::test_env::{REPOSITORY, TAG};

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_signature_is_listed_unless_a_worker_has_looked_for_it() {
    let console = Console::new().await;
    console.env.pull(&console.roadstead, TAG).await;
    console.does(&["rule", "create", "require ** passes signed", "--yes"]);
    let worker = console.secret(&["create", "worker", "--check", "signed"]);
    let person = console.secret(&["create", "person"]);
    let signature = format!("{}.sig", console.env.image.digest().replace(':', "-"));

    for (token, tag) in [(&worker, &*signature), (&worker, "absent"), (&person, &*signature)] {
        let url = format!("{}/v2/all/{REPOSITORY}/manifests/{tag}", console.roadstead.url);
        let response = console.env.client.get(url).bearer_auth(token).send().await.unwrap();
        assert_eq!(response.status(), 404, "{tag}");
    }

    let list = console.does(&["why"]);
    let is_listed = |token, tag| list.lines().any(|row| row.contains(token) && row.contains(tag));
    assert!(!is_listed("worker", ":sha256-"), "{list}");
    assert!(is_listed("worker", ":absent") && is_listed("person", ":sha256-"), "{list}");
}

#[tokio::test(flavor = "multi_thread")]
async fn dockers_lookup_of_referrers_is_not_listed() {
    let console = Console::new().await;
    console.env.pull(&console.roadstead, TAG).await;

    for tag in [&*console.env.image.digest().replace(':', "-"), "absent"] {
        let url = format!("{}/v2/all/{REPOSITORY}/manifests/{tag}", console.roadstead.url);
        assert_eq!(console.env.client.get(url).send().await.unwrap().status(), 404, "{tag}");
    }

    let list = console.does(&["why", "--cause", "not_found"]);
    assert!(list.contains(":absent") && !list.contains(":sha256-"), "{list}");

    let audit = || console.does(&["audit", "--failed", "--output", "json"]);
    eventually("the failure is audited", async || audit().contains("absent")).await;
    assert!(!audit().contains("sha256-"), "{}", audit());
}
