//! The list of images, the page of one, and the search.

use super::Visitor;
use crate::world::{ServerFixture, TAG};

const PAGE: &str = "/ui/images/library/demo:1?registry=1";

#[tokio::test(flavor = "multi_thread")]
async fn an_image_is_downloaded_listed_and_purged_after_a_question() {
    let world = ServerFixture::new().await;
    let roadstead = world.start();
    let maintainer = Visitor::with_role(&world, &roadstead, "maintainer").await;
    let name = world.full_name("library/demo");
    assert_eq!(maintainer.open(PAGE).await.headline(), format!("{name}:1 is not cached."));

    assert_eq!(maintainer.send(PAGE, &[]).await.location, PAGE);
    world.until_recorded(&roadstead).await;
    let headline = maintainer.open(PAGE).await.headline();
    assert!(headline.starts_with(&format!("{name}:1 is cached and fresh until")), "{headline}");

    let purge = [("change", "purge"), ("image", "1/library/demo"), ("confirmed", "yes")];
    // A change ends the listing that the gateway keeps.
    Visitor::with_role(&world, &roadstead, "reader").await;
    assert_eq!(maintainer.open("/ui/images").await.headline(), "1 image takes 1.05 MB.");
    assert_eq!(maintainer.send("/ui/images", &purge[..2]).await.headline(), format!("Purge {name}?"));
    assert_eq!(maintainer.send("/ui/images", &purge).await.location, "/ui/images");
    assert_eq!(maintainer.open("/ui/images").await.headline(), "No image is cached yet.");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_has_a_column_of_tags_and_no_filter_without_images() {
    let world = ServerFixture::new().await;
    let roadstead = world.start();
    world.pull(&roadstead, TAG).await;
    world.until_recorded(&roadstead).await;
    let html = Visitor::admin(&world, &roadstead).await.open("/ui/images").await.html;
    assert!(html.contains("Pulled tags") && !html.contains("only=failing") && !html.contains("Denied"), "{html}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_can_neither_purge_nor_download() {
    let world = ServerFixture::new().await;
    let roadstead = world.start();
    world.pull(&roadstead, TAG).await;
    world.until_recorded(&roadstead).await;
    let reader = Visitor::with_role(&world, &roadstead, "reader").await;
    for target in ["/ui/images", PAGE] {
        let page = reader.open(target).await;
        assert!(page.html.contains("<b>demo</b>") && !page.html.contains("Purge"), "{}", page.html);
    }
    let purge = [("change", "purge"), ("image", "1/library/demo"), ("confirmed", "yes")];
    assert_eq!(reader.send("/ui/images", &purge).await.status, 403);
    assert_eq!(reader.send(PAGE, &[]).await.status, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_with_one_hit_leads_to_it() {
    let world = ServerFixture::new().await;
    let roadstead = world.start();
    world.pull(&roadstead, TAG).await;
    world.until_recorded(&roadstead).await;
    let admin = Visitor::admin(&world, &roadstead).await;
    let digest = world.image.digest();
    let page = |reference: &str| format!("/ui/images/{}{reference}?registry=1", world.full_name("library/demo"));
    for (text, expected) in [
        ("demo", page("").as_str()),
        ("docker%20pull%20demo:1", &page(":1")),
        (&digest["sha256:".len()..][..12], &page(&format!("@{digest}"))),
        ("local", "/ui/upstreams/1"),
        ("audit%20log", "/ui/audit"),
        ("manifest%20unknown", "/ui/why?q=manifest%20unknown"),
    ] {
        assert_eq!(admin.open(&format!("/ui/search?q={text}")).await.location, expected, "{text}");
    }
    // A link that repeated a whole log would be too long to follow, and would hold memory until it is read.
    let log = "Downloading%20".repeat(1500) + "manifest%20unknown";
    let link = admin.open(&format!("/ui/search?q={log}")).await.location;
    assert!(link.len() < 3000 && link.ends_with("manifest%20unknown"), "a link of {} bytes", link.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fresh_tag_is_checked_at_its_upstream_on_request() {
    let world = ServerFixture::new().await;
    let roadstead = world.start();
    world.pull(&roadstead, "1").await;
    world.until_recorded(&roadstead).await;
    let newer = roadstead_synthetic::image::Image::builder(2).layers(&[100]).build();
    world.upstream.push("library/demo", "1", &newer);
    let admin = Visitor::admin(&world, &roadstead).await;
    let page = "/ui/images/library/demo:1?registry=1";
    assert!(admin.open(page).await.html.contains("Check the upstream now"));
    admin.send(page, &[]).await;
    assert_eq!(world.get(&roadstead, "manifests/1").await.headers()["docker-content-digest"], newer.digest());
}

#[tokio::test(flavor = "multi_thread")]
async fn denying_an_image_leads_to_a_rule_of_the_group() {
    let world = ServerFixture::new().await;
    let roadstead = world.start();
    let maintainer = Visitor::with_role(&world, &roadstead, "maintainer").await;
    world.pull(&roadstead, TAG).await;
    world.until_recorded(&roadstead).await;

    let html = maintainer.open(PAGE).await.html;
    let (before, _) = html.split_once("\">Deny this image").unwrap();
    let (_, address) = before.rsplit_once('"').unwrap();
    assert!(address.starts_with("/ui/policy/rule?effect=deny") && address.ends_with("demo&#38;in=1"), "{address}");
}
