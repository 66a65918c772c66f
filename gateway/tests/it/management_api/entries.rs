//! The endpoints for cached entries.

use roadstead_synthetic::image::Image;
use serde_json::{Value, json};

use crate::support::api::{ApiFixture, Reply, is_time, v4};
use crate::support::gateway::{blob, manifest};

const ENTRIES: &str = "upstreams/1/cache_entries";

impl ApiFixture {
    /// Pulls an image by its tag, and one of its layers.
    async fn pulled(&self, repository: &str, seed: u64) -> Image {
        let image = Image::builder(seed).layers(&[1000]).build();
        self.gateway.upstream().push(repository, "1", &image);
        assert_eq!(self.gateway.get(&manifest(repository, "1")).await.status, 200);
        let layer = image.blobs().last().unwrap().digest().to_owned();
        assert_eq!(self.gateway.get(&blob(repository, &layer)).await.status, 200);
        self.gateway.tag_recorded(repository, "1").await;
        self.gateway.settle(&layer).await;
        image
    }

    async fn entries(&self, query: &str) -> Vec<Value> {
        let listed = self.reader().get(&v4(&format!("{ENTRIES}{query}"))).await;
        assert_eq!(listed.status, 200, "{listed:?}");
        listed.body.as_array().unwrap().clone()
    }
}

#[tokio::test]
async fn pulled_content_is_listed() {
    let api = ApiFixture::open().await;
    assert_eq!(api.entries("").await, Vec::<Value>::new());

    let image = api.pulled("team/app", 1).await;
    let entries = api.entries("").await;
    let mut paths: Vec<_> = entries.iter().map(|entry| entry["relative_path"].as_str().unwrap().to_owned()).collect();
    paths.sort();
    let layer = image.blobs().last().unwrap().digest();
    let mut expected = [
        format!("team/app/blobs/{layer}"),
        "team/app/manifests/1".to_owned(),
        format!("team/app/manifests/{}", image.digest()),
    ];
    expected.sort();
    assert_eq!(paths, expected);

    for entry in &entries {
        assert_eq!(
            Reply::keys(entry),
            [
                "content_type",
                "created_at",
                "downloaded_at",
                "downloads_count",
                "file_md5",
                "file_sha1",
                "group_id",
                "id",
                "relative_path",
                "size",
                "updated_at",
                "upstream_checked_at",
                "upstream_etag",
                "upstream_id",
            ]
        );
        assert_eq!(
            (&entry["group_id"], &entry["upstream_id"], &entry["file_md5"]),
            (&json!(1), &json!(1), &Value::Null)
        );
        assert!(is_time(&entry["created_at"]) && is_time(&entry["upstream_checked_at"]), "{entry}");
    }

    let tag = entries.iter().find(|entry| entry["relative_path"] == "team/app/manifests/1").unwrap();
    assert_eq!(tag["size"], image.manifest().bytes().len());
    assert_eq!(tag["content_type"], image.manifest().media_type());
    assert_eq!(tag["file_sha1"], Value::Null);
    let id = tag["id"].as_str().unwrap();
    assert!(id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)), "{id}");
}

#[tokio::test]
async fn entries_can_be_searched_and_paginated() {
    let api = ApiFixture::open().await;
    api.pulled("team/app", 1).await;
    api.pulled("team/web", 2).await;
    for (search, count) in [("team", 6), ("/team/app", 3), ("manifests/1", 2), ("APP", 3), ("other", 0)] {
        assert_eq!(api.entries(&format!("?search={search}")).await.len(), count, "{search}");
    }
    let page = api.reader().get(&v4(&format!("{ENTRIES}?per_page=4&page=2"))).await;
    assert_eq!((page.body.as_array().unwrap().len(), &page.headers["x-total"]), (2, &"6".parse().unwrap()));
    assert_eq!(
        (&page.headers["x-prev-page"], &page.headers["x-next-page"]),
        (&"1".parse().unwrap(), &"".parse().unwrap())
    );
}

#[tokio::test]
async fn each_page_continues_where_the_previous_one_ended() {
    let api = ApiFixture::open().await;
    api.pulled("team/app", 1).await;
    api.pulled("team/web", 2).await;

    for search in ["", "team", "manifests"] {
        let all = api.entries(&format!("?search={search}")).await;
        let mut paged = Vec::new();
        for number in 1..=all.len() / 2 {
            let page = api.reader().get(&v4(&format!("{ENTRIES}?search={search}&per_page=2&page={number}"))).await;
            assert_eq!(page.headers["x-total"], all.len().to_string(), "page {number} of `{search}`");
            paged.extend(page.body.as_array().unwrap().clone());
        }
        assert_eq!(paged, all, "{search}");
    }

    // Counting from the start would skip an entry after a deletion.
    let all = api.entries("").await;
    api.entries("?per_page=2").await;
    let layer = all[..2].iter().find(|entry| entry["relative_path"].as_str().unwrap().contains("/blobs/")).unwrap();
    let deleted = api.maintainer().delete(&v4(&format!("cache_entries/{}", layer["id"].as_str().unwrap()))).await;
    assert_eq!(deleted.status, 204);
    assert_eq!(api.entries("?per_page=2&page=2").await, all[2..4]);
}

#[tokio::test]
async fn a_deleted_entry_is_requested_again() {
    let api = ApiFixture::open().await;
    let image = api.pulled("team/app", 1).await;
    let entries = api.entries("?search=manifests/1").await;
    let path = v4(&format!("cache_entries/{}", entries[0]["id"].as_str().unwrap()));
    api.other_maintainer().delete(&path).await.not_found();
    api.reader().delete(&path).await.forbidden();
    assert_eq!(api.maintainer().delete(&path).await.status, 204);
    api.maintainer().delete(&path).await.not_found();
    assert_eq!(api.entries("").await.len(), 0, "manifest and layer went with their tag");
    // The next pull returns the manifest that the tag names now.
    let newer = Image::builder(9).layers(&[1000]).build();
    api.gateway.upstream().push("team/app", "1", &newer);
    assert_eq!(api.gateway.get(&manifest("team/app", "1")).await.digest(), newer.digest());
    assert_ne!(image.digest(), newer.digest());
    for id in ["AAAA", "!", "%2E%2E%2Fx", "a/b"] {
        api.maintainer().delete(&v4(&format!("cache_entries/{id}"))).await.not_found();
    }
}

#[tokio::test]
async fn v1_lists_entries_in_pages_and_deletes_them() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    api.pulled("team/app", 1).await;

    let page = maintainer.get(&format!("/api/v1/{ENTRIES}?per_page=2")).await;
    assert_eq!(page.each("id").len(), 2);
    assert_eq!(page.headers["x-next-page"], "2");

    let tags = maintainer.get(&format!("/api/v1/{ENTRIES}?search=manifests/1")).await;
    let path = format!("/api/v1/cache_entries/{}", tags.body[0]["id"].as_str().unwrap());
    assert_eq!(maintainer.delete(&path).await.status, 204);
    maintainer.delete(&path).await.not_found();
}

#[tokio::test]
async fn v1_purges_the_cache_of_an_upstream_or_a_registry() {
    for path in ["/api/v1/upstreams/1/cache", "/api/v1/registries/1/cache"] {
        let api = ApiFixture::open().await;
        api.pulled("team/app", 1).await;

        assert_eq!(api.maintainer().delete(path).await.status, 204, "{path}");

        assert_eq!(api.entries("").await.len(), 0, "{path}");
    }
}
