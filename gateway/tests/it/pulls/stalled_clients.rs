//! Clients that do not read their answers take nothing from the others.

use roadstead_proto::image::media_type::OCI_INDEX;
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::{Image, Manifest};
use roadstead_synthetic::registry::Kind;

use crate::support::gateway::{GatewayFixture, blob, eventually, manifest, read};

/// A client that sends all requests over one HTTP/2 connection, and takes few bytes of a response before it is read.
fn idle_client() -> reqwest::Client {
    let window = 16 * 1024;
    reqwest::Client::builder()
        .no_proxy()
        .http2_prior_knowledge()
        .http2_initial_stream_window_size(window)
        .build()
        .unwrap()
}

#[tokio::test]
async fn unread_lists_make_room_for_others() {
    let gateway = GatewayFixture::start().await;
    let idle = idle_client();
    let image = Image::builder(1).build();
    gateway.upstream().push("few", "x", &image);
    gateway.upstream().push("many", "x", &image);
    for number in 0..50_000 {
        gateway.upstream().retag("many", &format!("{number:06}{}", "x".repeat(110)), image.digest());
    }
    let mut unread = Vec::new();
    for _ in 0..12 {
        let response = idle.get(gateway.url("many/tags/list")).send().await.unwrap();
        assert_eq!(response.status().as_u16(), 200);
        unread.push(response);
    }
    assert_eq!(gateway.get("few/tags/list").await.status.as_u16(), 200);
    assert!(read(unread.pop().unwrap()).await.is_ok());
    assert!(read(unread.swap_remove(0)).await.is_err(), "it was unread for longest");
}

#[tokio::test]
async fn unread_manifests_make_room_for_others() {
    let gateway = GatewayFixture::start().await;
    let idle = idle_client();
    let mut unread = Vec::new();
    for number in 0..20 {
        let text =
            format!(r#"{{"schemaVersion":2,"manifests":[],"annotations":{{"{number}":"{}"}}}}"#, "x".repeat(4_000_000));
        gateway.upstream().push("a", "x", &Manifest::raw(OCI_INDEX, text.clone()));
        let path = manifest("a", &digest_of(text.as_bytes()));
        let response = idle.get(gateway.url(&path)).send().await.unwrap();
        assert_eq!(response.status().as_u16(), 200);
        unread.push((text, response));
    }
    let (text, last) = unread.pop().unwrap();
    assert!(read(last).await.unwrap() == text.as_bytes());
    assert!(read(unread.swap_remove(0).1).await.is_err(), "it was unread for longest");
}

#[tokio::test]
async fn clients_that_read_nothing_keep_no_objects() {
    let gateway = GatewayFixture::with_budget(4_000_000).await;
    let idle = idle_client();
    let images: Vec<Image> = (0..40).map(|seed| Image::builder(seed).layers(&[300_000]).build()).collect();

    let mut unread = Vec::new();
    for (number, image) in images.iter().enumerate() {
        let tag = number.to_string();
        let path = blob("a", image.layers()[0].digest());
        gateway.upstream().push("a", &tag, image);
        gateway.get(&manifest("a", &tag)).await;
        gateway.get(&path).await;
        unread.push(idle.get(gateway.url(&path)).send().await.unwrap());
        gateway.clock.advance(std::time::Duration::from_secs(3600));
    }

    let last = images.last().unwrap().layers()[0].digest();
    let requests = || gateway.upstream().counters().of(Kind::BlobGet);
    eventually("new layers are stored", async || {
        let before = requests();
        gateway.get(&blob("a", last)).await;
        requests() == before
    })
    .await;

    for (image, response) in images.iter().zip(unread) {
        assert_eq!(digest_of(&read(response).await.unwrap()), image.layers()[0].digest(), "it reads on");
    }
}
