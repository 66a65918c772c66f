//! While an upstream is down, no command says that an image is served whose layers are not cached.

use reqwest::Method;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::Fault;

use super::console::Console;
use super::rules::{IMAGE, served};
use crate::test_env::{REPOSITORY, TAG};

/// A server that has only the manifest of the tag. After a `GET`, it would download the layers too.
async fn without_layers() -> Console {
    let console = Console::new().await;
    let head = console.env.request(Method::HEAD, &console.roadstead, "manifests/1");
    assert_eq!(head.send().await.unwrap().status(), 200);
    console.env.until_recorded(&console.roadstead).await;
    console
}

async fn stop_upstream(console: &Console) {
    console.env.upstream.set_faults([Fault::status(503, "UNAVAILABLE")]);
    assert!(console.env.get(&console.roadstead, "manifests/other").await.status().is_server_error());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_without_its_layers_is_not_explained_as_served() {
    let console = without_layers().await;
    stop_upstream(&console).await;
    console.until(|| console.does(&["image", "explain", IMAGE]).contains("is failing")).await;

    let explained = console.does(&["image", "explain", IMAGE]);
    assert!(explained.contains("cannot be pulled") && explained.contains("only partly cached"), "{explained}");
    let history = console.does(&["image", "history", IMAGE]);
    assert!(history.contains("current, not available"), "{history}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_that_goes_back_to_an_image_without_its_layers_is_not_listed_as_served() {
    for (action, note) in [("pin", "tag pinned"), ("recall", "tag recalled")] {
        let console = without_layers().await;
        let newer = Image::builder(77).layers(&[100]).build();
        console.env.upstream.push(REPOSITORY, TAG, &newer);
        console.does(&["image", "warm", IMAGE]);
        console.until(|| console.json(&["image", "history", IMAGE])["history"][1].is_object()).await;
        assert_eq!(served(&console).await, newer.digest());

        console.does(&["image", action, IMAGE, "--reason", "it crashes"]);
        let withheld = || console.json(&["image", "withheld"])[0].clone();
        console.until(|| withheld()["served"] == console.env.image.digest()).await;
        let listed = console.does(&["image", "list"]);
        assert!(listed.contains(note) && !listed.contains("unavailable"), "{listed}");

        stop_upstream(&console).await;
        console.until(|| withheld()["served"].is_null()).await;
        assert_eq!(withheld()["newest"], newer.digest());
        assert!(console.does(&["image", "list"]).contains("tag unavailable"), "{action}");
        let explained = console.does(&["image", "explain", IMAGE]);
        assert!(explained.contains("only partly cached"), "{explained}");
        assert!(!explained.contains("no upstream request is needed"), "{explained}");
    }
}
