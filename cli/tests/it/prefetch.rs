//! Layers are prefetched, unless the operator disables that.

use roadstead_synthetic::registry::Kind;

use crate::test_env::{ServerFixture, TAG};
use roadstead_testkit::Roadstead;

#[tokio::test(flavor = "multi_thread")]
async fn prefetching_can_be_disabled() {
    let world = ServerFixture::new().await;
    let roadstead = world.start();
    assert_eq!(world.get(&roadstead, &format!("manifests/{TAG}")).await.status(), 200);
    world.upstream.wait_for(|counters| counters.blob_gets(world.image.layers()[0].digest()) == 1).await;
    roadstead.stop();

    let world = ServerFixture::new().await;
    let file = world.write("serve.toml", "prefetch = 0");
    let roadstead = Roadstead::start(world.serve(&["--upstream", &world.upstream_arg(), "--config", &file]));
    assert_eq!(world.get(&roadstead, &format!("manifests/{TAG}")).await.status(), 200);
    roadstead.stop();
    assert_eq!(world.upstream.counters().of(Kind::BlobGet), 0);
}
