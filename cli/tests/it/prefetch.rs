//! Layers are prefetched, unless the operator disables that.

use roadstead_synthetic::registry::Kind;

use crate::test_env::{TAG, TestEnv};
use roadstead_testkit::Roadstead;

#[tokio::test(flavor = "multi_thread")]
async fn prefetching_can_be_disabled() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    assert_eq!(env.get(&roadstead, &format!("manifests/{TAG}")).await.status(), 200);
    env.upstream.wait_for(|counters| counters.blob_gets(env.image.layers()[0].digest()) == 1).await;
    roadstead.stop();

    let env = TestEnv::new().await;
    let file = env.write("serve.toml", "prefetch = 0");
    let roadstead = Roadstead::start(env.serve(&["--upstream", &env.upstream_arg(), "--config", &file]));
    assert_eq!(env.get(&roadstead, &format!("manifests/{TAG}")).await.status(), 200);
    roadstead.stop();
    assert_eq!(env.upstream.counters().of(Kind::BlobGet), 0);
}
