//! Stored objects that cannot be read, while the upstream works.

use std::sync::Arc;

use roadstead_storage::testing::faulty::{FaultKind, FaultyStore, Op, When};
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Effect, Fault, Kind};

use crate::support::gateway::{GatewayFixture, StoreKind, blob, eventually, manifest, read};
use crate::support::lease_connection::LeaseConnection;

/// A bucket that breaks off every read of an object, and an upstream with one layer.
async fn with_broken_reads() -> (GatewayFixture, String) {
    let bucket = FaultyStore::in_memory();
    let gateway = GatewayFixture::start().await.with_store(StoreKind::Bucket(Arc::clone(&bucket))).await;
    bucket.fail_at(Op::Get, "sha256", When::Always, FaultKind::Reset(1000));
    let image = Image::builder(1).layers(&[600_000]).build();
    gateway.upstream().push("a", "x", &image);
    let digest = image.layers()[0].digest().to_owned();
    (gateway, digest)
}

#[tokio::test]
async fn a_layer_comes_from_the_upstream_if_its_replacement_cannot_be_read_either() {
    let (gateway, digest) = with_broken_reads().await;
    let second = gateway.second_gateway().await;
    let path = blob("a", &digest);
    gateway.get(&path).await;
    gateway.settle(&digest).await;
    let first = gateway.live(&digest).await;
    // The first gateway does not learn that the second one replaces the object.
    assert_eq!(gateway.get_url(&second.url(&path)).await.digest(), digest);
    eventually("the object is replaced", async || gateway.live(&digest).await != first).await;
    let answer = gateway.get(&path).await;
    assert_eq!((answer.status.as_u16(), answer.digest()), (200, digest));
}

#[tokio::test]
async fn a_download_continues_if_the_object_that_another_gateway_stored_cannot_be_read() {
    let (gateway, digest) = with_broken_reads().await;
    gateway.upstream().set_faults([Fault::new(Effect::Hang { after: 100_000 }).on(Kind::BlobGet).times(1)]);
    let line = LeaseConnection::of(&gateway);
    let path = blob("a", &digest);
    let second = gateway.peer_over(&line, "second").await;
    let begun = gateway.send(reqwest::Method::GET, &second.url(&path), &[]).await.unwrap();
    line.is_silent(true);
    gateway.meta.lose("second").await.unwrap();
    gateway.get(&path).await;
    gateway.settle(&digest).await;
    line.is_silent(false);
    assert_eq!(digest_of(&read(begun).await.unwrap()), digest);
}

#[tokio::test]
async fn all_gateways_serve_the_image_that_one_has_found_after_the_loss_of_a_manifest() {
    let bucket = FaultyStore::in_memory();
    let gateway = GatewayFixture::start().await.with_store(StoreKind::Bucket(Arc::clone(&bucket))).await;
    let [old, new] = [1, 2].map(|seed| Image::builder(seed).build());
    let path = manifest("a", "x");
    gateway.upstream().push("a", "x", &old);
    gateway.get(&path).await;
    gateway.settle(old.digest()).await;
    gateway.upstream().push("a", "x", &new);
    bucket.fail_at(Op::Get, "sha256", When::Always, FaultKind::WrongByte(0));
    let second = gateway.second_gateway().await;
    assert_eq!(gateway.get_url(&second.url(&path)).await.digest(), new.digest());
    eventually("the first gateway follows", async || gateway.get(&path).await.digest() == new.digest()).await;
}
