//! The setting `mirror_registry`, given as a name.

use roadstead_testkit::Roadstead;

use super::console::Console;
use crate::test_env::{REPOSITORY, TAG, TestEnv};

#[tokio::test(flavor = "multi_thread")]
async fn the_named_registry_may_be_created_later_but_not_by_another_group() {
    let env = TestEnv::new().await;
    let roadstead = Roadstead::start(env.serve(&["--upstream", &env.upstream_arg(), "--mirror-registry", "ci"]));
    assert!(roadstead.printed_so_far().contains("mirror_registry is `ci`, which does not exist"));
    let without_prefix = format!("{}/v2/{REPOSITORY}/manifests/{TAG}", roadstead.url);
    let console = Console { env, roadstead };

    console.does(&["group", "create", "shop", "--registry", "ci"]);
    console.does(&["upstream", "link", "local", "--registry", "shop/ci", "--yes"]);
    assert_ne!(console.env.status(&without_prefix).await, 200);

    console.does(&["registry", "create", "ci", "--from", "all"]);
    console.until(|| console.json(&["registry", "show", "default/ci"])["default_mirror"] == true).await;
    assert_eq!(console.env.status(&without_prefix).await, 200);
}
