//! Downloads fill the disk tier, and purges empty it.

use std::sync::Arc;

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_storage::testing::faulty::{FaultKind, FaultyStore, Op, When};
use roadstead_synthetic::image::Image;

use crate::support::gateway::{GatewayFixture, StoreKind, blob, eventually, pause_time};

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs O_TMPFILE")]
async fn a_download_is_served_from_the_disk_after_a_restart_until_it_is_purged() {
    pause_time();
    let bucket = FaultyStore::in_memory();
    let mut gateway = GatewayFixture::start().await.with_store(StoreKind::BucketAndDisk(Arc::clone(&bucket))).await;
    let folder = gateway.folder.path().join("cache");
    let files = || std::fs::read_dir(&folder).unwrap().count();
    // One fits into the memory of a spool, and one has a file.
    let image = Image::builder(1).layers(&[300_000, 5_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    for layer in image.layers() {
        gateway.get(&blob("a", layer.digest())).await;
    }
    eventually("both are on the disk", async || files() == 2).await;

    gateway.restart().await;
    gateway.upstream().stop().await;
    bucket.fail_at(Op::Get, "sha256", When::Always, FaultKind::Unavailable);
    for layer in image.layers() {
        for status in ["roadstead; hit; detail=disk", "roadstead; hit"] {
            let answer = gateway.get(&blob("a", layer.digest())).await;
            assert_eq!((answer.header("cache-status"), &*answer.digest()), (status, layer.digest()));
        }
        assert!(!gateway.get(&blob("other", layer.digest())).await.status.is_success(), "a digest gives no access");
    }

    gateway.meta.propose(Command::PurgeUpstream(UpstreamId(1))).await.unwrap();
    eventually("the files are removed", async || files() == 0).await;
}
