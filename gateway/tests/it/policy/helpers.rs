//! What the policy tests share: prepared gateways, and methods that add rules, pull images and advance the clock.

use std::time::Duration;

use reqwest::Method;
use roadstead_api::Rule;
use roadstead_proto::cache::object::EvictObjects;
use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::registry::{RegionId, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule as domain;
use roadstead_proto::metadata::command::{Command, UpdateRegistry};
use roadstead_proto::metadata::query::{Consistency, ContentQuery, TagEntryQuery};
use roadstead_proto::metadata::{MetaStore as _, MetaStoreExt as _};
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::Config;
use serde_json::{Value, json};

use crate::support::api::{ApiFixture, of_group};
use crate::support::gateway::{Answer, GatewayFixture, eventually, follow_origin};

pub(super) const DAY: Duration = Duration::from_secs(24 * 3600);
pub(super) const RULES: &str = "/api/v1/groups/1/rules";
pub(super) const DECISIONS: &str = "/api/v1/groups/1/decisions";
pub(super) const HOLDS: &str = "/api/v1/groups/1/holds";
/// Each token is a team of its own.
pub(super) const SHOP: &str = "rst_reader";
pub(super) const DATA: &str = "rst_maintainer";
/// The positions of the upstreams in [`with_python`].
pub(super) const HUB: usize = 0;
pub(super) const HARDENED: usize = 1;

/// One upstream with the default settings, at which the full name of `app` is `corp.example/app`.
pub(super) async fn with_one_upstream() -> ApiFixture {
    let gateway = GatewayFixture::with(vec![Config::default()], |settings| {
        follow_origin(settings);
        settings[0].stands_for = "corp.example".parse().ok();
    });
    ApiFixture::over(gateway.await).await
}

/// Docker Hub has `library/python:3.9`, which is image 1. The hardened upstream has `python:3.13`, which is image 2.
pub(super) async fn with_python() -> ApiFixture {
    let gateway = GatewayFixture::with(vec![Config::default(); 2], |settings| {
        settings[HUB].stands_for = "docker.io".parse().ok();
        settings[HARDENED].stands_for = "dhi.io".parse().ok();
        settings[HARDENED].hardened = true;
    });
    let api = ApiFixture::over(gateway.await).await;
    api.admin().patch("/api/v1/registries/1", json!({ "official_images": true })).await;
    api.gateway.upstreams[HUB].push("library/python", "3.9", &image(1));
    api.gateway.upstreams[HARDENED].push("python", "3.13", &image(2));
    api
}

/// An image for two platforms. Clients pull the first.
pub(super) fn image(seed: u64) -> Index {
    Index::of_platforms(seed * 10, &[("linux", "amd64"), ("linux", "arm64")], &[1000])
}

pub(super) fn rule(text: &str) -> Rule {
    Rule::from(&text.parse::<domain::Rule>().unwrap())
}

impl ApiFixture {
    pub(crate) async fn add_rule(&self, text: &str) {
        let added = self.admin().patch(RULES, json!({ "add": [rule(text)] })).await;
        assert_eq!(added.status, 200, "{}", added.body);
    }

    pub(super) async fn remove_rule(&self, text: &str) {
        let removed = self.admin().patch(RULES, json!({ "remove": [text] })).await;
        assert_eq!(removed.status, 200, "{}", removed.body);
    }

    /// Lets pulls go without asking the first upstream for a day.
    pub(super) async fn use_long_ttl(&self) {
        let changed = self.admin().patch("/api/v1/upstreams/1", json!({ "ttl_seconds": DAY.as_secs() })).await;
        assert_eq!(changed.status, 200, "{}", changed.body);
    }

    /// Changes the decisions of the group, and returns the effects.
    pub(super) async fn judge(&self, action: &str, change: Value) -> Value {
        let client = if action == "undo" { self.admin() } else { self.maintainer() };
        let changed = client.post(&format!("{DECISIONS}/{action}"), change).await;
        assert_eq!(changed.status, 200, "{}", changed.body);
        changed.body
    }

    pub(super) async fn recall(&self, digest: &str) -> Value {
        self.judge("recall", json!({ "digests": [digest], "reason": "it is poisoned" })).await
    }

    pub(super) async fn recall_without_hold(&self, digest: &str) -> Value {
        self.judge("recall", json!({ "digests": [digest], "reason": "it is poisoned", "no_hold": true })).await
    }

    /// Ends the hold of a repository, given by its full name.
    pub(super) async fn accept(&self, repository: &str) {
        let accepted = self.admin().post(&format!("{HOLDS}/accept"), json!({ "repository": repository })).await;
        assert_eq!(accepted.status, 200, "{}", accepted.body);
    }

    pub(super) async fn release(&self, image: &Index) {
        self.judge("release", json!({ "images": [format!("corp.example/app@{}", image.digest())] })).await;
    }

    pub(super) async fn by_digest(&self, digest: &str) -> Answer {
        self.request_as(SHOP, &format!("app/manifests/{digest}")).await
    }

    /// Adds the registry `ci` with these upstreams to the group, and returns its ID.
    pub(super) async fn add_registry(&self, upstreams: &[u64]) -> u64 {
        let id = self.maintainer().post(&of_group("1", "registries"), json!({ "name": "ci" })).await.id();
        let path = format!("/api/v1/registries/{id}/upstreams");
        assert_eq!(self.maintainer().put(&path, json!({ "upstream_ids": upstreams })).await.status, 200);
        id
    }

    pub(super) async fn request_at(&self, base: &str, token: &str, path: &str) -> Answer {
        let authorization = format!("Bearer {token}");
        self.gateway.request_url(Method::GET, &format!("{base}/v2/{path}"), &[("authorization", &authorization)]).await
    }

    pub(crate) async fn request_as(&self, token: &str, path: &str) -> Answer {
        self.request_at(&self.gateway.base(), token, path).await
    }

    /// Pulls `repository:tag` as a client does: the index, the first platform and its blobs. Returns the answer for the tag.
    pub(super) async fn pull_as(&self, token: &str, name: &str) -> Answer {
        let (repository, tag) = name.split_once(':').unwrap();
        let (tag, query) = tag.split_at(tag.find('?').unwrap_or(tag.len()));
        let get = async |kind: &str, reference: &str| {
            let answer = self.request_as(token, &format!("{repository}/{kind}/{reference}{query}")).await;
            assert_eq!(answer.status, 200, "{name}: {kind} {reference}: {:?}", answer.body);
            answer
        };
        let parsed = |answer: &Answer| serde_json::from_slice::<Value>(&answer.body).unwrap();
        let index = get("manifests", tag).await;
        let platform = parsed(&get("manifests", parsed(&index)["manifests"][0]["digest"].as_str().unwrap()).await);
        for blob in [&platform["config"], &platform["layers"][0]] {
            assert_eq!(get("blobs", blob["digest"].as_str().unwrap()).await.digest(), blob["digest"]);
        }
        index
    }

    pub(super) async fn wait_days(&self, days: u32) {
        self.wait(days * DAY).await;
    }

    /// After a jump of the clock, the gateway accepts no token until it has heard from the metadata.
    pub(super) async fn wait(&self, time: Duration) {
        self.gateway.clock.advance(time);
        let description = Some(self.gateway.clock.now().0.to_string().parse().ok());
        let update = UpdateRegistry { description, ..UpdateRegistry::of(RegistryId(2)) };
        self.gateway.meta.propose(Command::UpdateRegistry(update)).await.unwrap();
        eventually("tokens are accepted", async || self.request_as(SHOP, "").await.status == 200).await;
    }

    pub(super) async fn explained(&self, query: &str) -> Value {
        self.admin().get(&format!("/api/v1/explain?registry_id=1&image={query}")).await.body
    }

    /// Waits until the first upstream has this digest recorded for `app:1`, so that the clock may jump.
    pub(super) async fn until_recorded(&self, image: &Index) {
        self.until_recorded_at(UpstreamId(1), "app:1", image.digest()).await;
    }

    /// Reads the metadata itself: `explain` also shows a tag that is only in the memory of the gateway.
    pub(super) async fn until_recorded_at(&self, upstream: UpstreamId, name: &str, digest: &str) {
        let (repository, tag) = name.split_once(':').unwrap();
        let (repository, tag) = (repository.parse().unwrap(), tag.parse().unwrap());
        let entry = async || {
            self.gateway.meta.query(&TagEntryQuery::new(upstream, &repository, &tag), Consistency::Local).await.unwrap()
        };
        eventually("the tag is recorded", async || {
            entry().await.is_some_and(|entry| entry.digest.to_string() == digest)
        })
        .await;
    }

    /// Whether the index, its first platform and the blobs of that are in the object store.
    pub(super) async fn is_stored(&self, image: &Index) -> bool {
        let platform = &image.images()[0];
        for digest in [image.digest(), platform.digest(), platform.config().digest(), platform.layers()[0].digest()] {
            let (repository, region) = ("app".parse().unwrap(), RegionId::default_region());
            let query =
                ContentQuery { upstreams: vec![UpstreamId(1)], repository, digest: digest.parse().unwrap(), region };
            if self.gateway.meta.query(&query, Consistency::Local).await.unwrap().location.is_none() {
                return false;
            }
        }
        true
    }

    /// A day later, `app:1` points to this image, and a client has pulled the tag. Returns the digest that it got.
    pub(super) async fn pull_after_a_night_with(&self, image: &Index) -> String {
        self.gateway.upstream().push("app", "1", image);
        self.wait_days(1).await;
        let digest = self.pull_as(SHOP, "app:1").await.digest();
        self.until_recorded(image).await;
        eventually("the new image is stored", async || self.is_stored(image).await).await;
        digest
    }

    /// Evicts all that is not protected.
    pub(super) async fn evict_all(&self) {
        let eviction = EvictObjects {
            region: RegionId::default_region(),
            live_bytes: 0,
            protected: Vec::new(),
            forget_protected: true,
            divided_bytes: 0,
        };
        for forget_protected in [true, false] {
            let eviction = EvictObjects { forget_protected, ..eviction.clone() };
            roadstead_upkeep::store_space::evict(&*self.gateway.meta, Command::EvictObjects(eviction)).await.unwrap();
        }
    }

    /// The audit records that the query selects and that have this field.
    pub(super) async fn audited(&self, query: &str, field: &str) -> Vec<Value> {
        let read = async || {
            let records = self.admin().audit_records(query).await.body;
            records.as_array().unwrap().iter().filter(|record| !record[field].is_null()).cloned().collect::<Vec<_>>()
        };
        eventually("the audit log has the record", async || !read().await.is_empty()).await;
        read().await
    }
}
