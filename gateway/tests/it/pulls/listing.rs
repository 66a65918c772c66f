//! Lists: the tags of a repository, and the referrers of a manifest.

use std::sync::OnceLock;
use std::time::Duration;

use reqwest::{Method, StatusCode};
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_synthetic::image::{Image, Manifest};
use roadstead_synthetic::registry::{Config, Effect, Fault, Kind};
use serde_json::Value;

use crate::support::gateway::{Answer, GatewayFixture, blob, client, eventually, manifest};
use crate::support::scripted_proxy::{Reply, ScriptedProxy, To};

const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
const ABSENT: &str = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
const FAILURE_REUSED_FOR: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn tags_of(answer: &Answer) -> Vec<String> {
    let body: Value = serde_json::from_slice(&answer.body).unwrap();
    body["tags"].as_array().unwrap().iter().map(|tag| tag.as_str().unwrap().to_owned()).collect()
}

fn digests_of(answer: &Answer) -> Vec<String> {
    let body: Value = serde_json::from_slice(&answer.body).unwrap();
    assert_eq!((&body["schemaVersion"], &body["mediaType"]), (&Value::from(2), &Value::from(OCI_INDEX)));
    body["manifests"].as_array().unwrap().iter().map(|entry| entry["digest"].as_str().unwrap().to_owned()).collect()
}

fn tag_numbers(count: usize) -> Vec<String> {
    let mut tags: Vec<String> = (0..count).map(|number| format!("v{number}")).collect();
    tags.sort();
    tags
}

async fn with_tags(gateway: GatewayFixture, count: usize) -> GatewayFixture {
    let image = Image::builder(1).build();
    for tag in tag_numbers(count) {
        gateway.upstream().push("a/b", &tag, &image);
    }
    gateway
}

#[tokio::test]
async fn tags_of_all_upstream_pages_are_listed_in_order() {
    // One page has a thousand tags.
    let gateway = with_tags(GatewayFixture::start().await, 2500).await;
    let answer = gateway.get("a/b/tags/list").await;
    assert_eq!((answer.status, answer.header("content-type")), (StatusCode::OK, "application/json"));
    assert_eq!(tags_of(&answer), tag_numbers(2500));
    assert_eq!((answer.header("link"), gateway.upstream().counters().of(Kind::Tags)), ("", 3));
    let body: Value = serde_json::from_slice(&answer.body).unwrap();
    assert_eq!(body["name"], "a/b");
    let head = gateway.head("a/b/tags/list").await;
    assert_eq!(head.header("content-length"), answer.body.len().to_string());
}

#[tokio::test]
async fn pages_are_linked_and_cause_no_further_upstream_requests() {
    let gateway = with_tags(GatewayFixture::start().await, 25).await;

    let mut seen = Vec::new();
    let mut path = "/v2/a/b/tags/list?n=10&ns=first.example".to_owned();
    let mut parts = Vec::new();
    // The link is followed unchanged, as a client does.
    path = path.replace("&ns=first.example", "");
    loop {
        let answer = gateway.request_url(Method::GET, &format!("{}{path}", gateway.base()), &[]).await;
        parts.push(tags_of(&answer).len());
        seen.extend(tags_of(&answer));
        let Some(link) = answer.header("link").strip_prefix('<').map(str::to_owned) else { break };
        let (target, rest) = link.split_once('>').unwrap();
        assert_eq!(rest, "; rel=\"next\"");
        path = target.to_owned();
    }

    assert_eq!((seen, parts), (tag_numbers(25), vec![10, 10, 5]));
    assert_eq!(gateway.upstream().counters().of(Kind::Tags), 1);

    let rest = gateway.get("a/b/tags/list?last=v7").await;
    assert_eq!(tags_of(&rest), ["v8", "v9"]);
    let none = gateway.get("a/b/tags/list?n=0").await;
    assert_eq!((tags_of(&none).len(), none.header("link")), (0, ""));
    let bad = gateway.get("a/b/tags/list?n=-1").await;
    assert_eq!((bad.status, bad.code().as_str()), (StatusCode::BAD_REQUEST, "PAGINATION_NUMBER_INVALID"));
}

#[tokio::test]
async fn tag_lists_are_cached_for_a_minute_and_served_stale() {
    let gateway = with_tags(GatewayFixture::start().await, 1).await;
    assert_eq!(tags_of(&gateway.get("a/b/tags/list").await), ["v0"]);
    gateway.upstream().push("a/b", "v1", &Image::builder(2).build());
    assert_eq!(gateway.get("a/b/tags/list").await.header("cache-status"), "roadstead; hit");
    gateway.clock.advance(MINUTE);
    let answer = gateway.get("a/b/tags/list").await;
    assert_eq!((tags_of(&answer).len(), answer.header("cache-status")), (2, "roadstead; fwd=uri-miss; fwd-status=200"));
    gateway.clock.advance(MINUTE);
    gateway.upstream().stop().await;
    let answer = gateway.get("a/b/tags/list").await;
    assert_eq!((answer.status, tags_of(&answer).len()), (StatusCode::OK, 2));
    assert!(answer.header("cache-status").contains("detail=connection"), "{}", answer.header("cache-status"));
    gateway.clock.advance(Duration::from_secs(8 * 24 * 3600));
    assert_eq!(gateway.get("a/b/tags/list").await.status, StatusCode::OK);
}

#[tokio::test]
async fn a_list_follows_a_short_ttl_but_its_later_pages_are_not_fetched_again() {
    let second = Duration::from_secs(1);
    let gateway = GatewayFixture::with(vec![Config::default()], |settings| settings[0].ttl = second).await;
    let gateway = with_tags(gateway, 2).await;
    assert_eq!(tags_of(&gateway.get("a/b/tags/list?n=1").await), ["v0"]);

    gateway.upstream().push("a/b", "v2", &Image::builder(2).build());
    gateway.clock.advance(second);

    assert_eq!(tags_of(&gateway.get("a/b/tags/list?last=v0").await), ["v1"]);
    let answer = gateway.get("a/b/tags/list").await;
    assert_eq!((tags_of(&answer), answer.header("warning")), (tag_numbers(3), ""));
}

#[tokio::test]
async fn an_outage_lists_the_stored_tags_and_says_that_the_list_may_be_incomplete() {
    let mut gateway = with_tags(GatewayFixture::start().await, 2).await;
    gateway.get("a/b/tags/list").await;
    gateway.upstream().push("a/b", "v2", &Image::builder(2).build());
    for tag in ["v1", "v2"] {
        gateway.get(&manifest("a/b", tag)).await;
    }
    gateway.all_recorded().await;

    gateway.upstream().stop().await;
    gateway.clock.advance(MINUTE);
    let outdated = gateway.get("a/b/tags/list").await;
    gateway.restart().await;
    let stored = gateway.get("a/b/tags/list").await;

    assert_eq!(tags_of(&outdated), ["v0", "v1", "v2"]);
    assert_eq!(tags_of(&stored), ["v1", "v2"]);
    for answer in [outdated, stored] {
        assert!(answer.header("warning").contains("may be incomplete"), "{answer:?}");
        assert_eq!(answer.header("cache-control"), "no-store");
    }
    assert_eq!(gateway.get("other/tags/list").await.status, StatusCode::BAD_GATEWAY);
}

#[tokio::test]
async fn an_outage_lists_the_tags_of_a_lower_upstream_only_if_the_registry_has_served_them() {
    let mut gateway = GatewayFixture::with(vec![Config::default(), Config::default()], |settings| {
        settings[1].stands_for = "public.example".parse().ok();
    })
    .await;
    for repository in ["served", "planted"] {
        gateway.upstreams[1].push(repository, "x", &Image::builder(1).build());
    }
    assert_eq!(gateway.get(&manifest("served", "x")).await.status, 200);
    assert_eq!(gateway.get(&manifest("planted", "x?ns=public.example")).await.status, 200);

    gateway.restart().await;
    gateway.upstreams[0].stop().await;

    assert_eq!(tags_of(&gateway.get("served/tags/list").await), ["x"]);
    assert_eq!(gateway.get("planted/tags/list").await.status, StatusCode::BAD_GATEWAY);
}

#[tokio::test]
async fn a_purge_of_another_upstream_does_not_invalidate_lists() {
    let gateway = GatewayFixture::with(vec![Config::default(), Config::default()], |_| {}).await;
    let image = Image::builder(1).build();
    gateway.upstreams[0].push("a", "x", &image);
    gateway.upstreams[1].push("b", "y", &image);
    assert_eq!(tags_of(&gateway.get("a/tags/list").await), ["x"]);
    assert_eq!(tags_of(&gateway.get("b/tags/list").await), ["y"]);
    let reference = Reference::Tag("y".parse().unwrap());
    let purged = EntryRef { upstream: UpstreamId(2), repository: "b".parse().unwrap(), reference };
    gateway.meta.propose(Command::PurgeEntry(purged)).await.unwrap();
    let is_asked_again = async || gateway.get("b/tags/list").await.header("cache-status") != "roadstead; hit";
    eventually("the cached lists of the upstream are invalid", is_asked_again).await;
    assert_eq!(gateway.get("a/tags/list").await.header("cache-status"), "roadstead; hit");
}

#[tokio::test]
async fn the_first_upstream_with_the_repository_provides_the_tags() {
    let gateway = GatewayFixture::with(vec![Config::default(), Config::default()], |_| {}).await;
    let image = Image::builder(1).build();
    gateway.upstreams[0].push("both", "first", &image);
    gateway.upstreams[1].push("both", "second", &image);
    gateway.upstreams[1].push("only/second", "x", &image);
    assert_eq!(tags_of(&gateway.get("both/tags/list").await), ["first"]);
    assert_eq!(tags_of(&gateway.get("only/second/tags/list").await), ["x"]);
    let none = gateway.get("none/tags/list").await;
    assert_eq!((none.status, none.code().as_str()), (StatusCode::NOT_FOUND, "NAME_UNKNOWN"));
    gateway.upstreams[0].set_faults([Fault::status(500, "UNKNOWN").on(Kind::Tags)]);
    let fault = gateway.get("other/tags/list").await;
    assert_eq!(fault.status, StatusCode::BAD_GATEWAY, "a fault is no 'not here'");
}

#[tokio::test]
async fn a_tag_list_with_details_of_manifests_may_be_larger_than_the_memory_for_responses() {
    static LIST: OnceLock<String> = OnceLock::new();
    let details = |number: usize| {
        format!(
            r#""sha256:{number:064x}":{{"imageSizeBytes":"12345678","layerId":"","mediaType":"{OCI_INDEX}",
            "tag":["v{number}"],"timeCreatedMs":"1700000000000","timeUploadedMs":"1700000000000"}}"#
        )
    };
    let manifests = (0..140_000).map(details).collect::<Vec<_>>().join(",");
    let tags = tag_numbers(1000);
    let list =
        format!(r#"{{"child":[],"manifest":{{{manifests}}},"name":"a/b","tags":{}}}"#, Value::from(tags.clone()));
    assert!(list.len() > 32 * 1024 * 1024);

    let gateway = GatewayFixture::start().await;
    let (_, proxied) =
        ScriptedProxy::start(
            &gateway,
            |to, _| if to == To::Repository { Reply::Text(200, LIST.wait()) } else { Reply::Pass },
        )
        .await;
    LIST.set(list).unwrap();
    assert_eq!(tags_of(&gateway.get_url(&proxied.url("a/b/tags/list")).await), tags);
}

#[tokio::test]
async fn invalid_tag_lists_are_upstream_errors() {
    let gateway = with_tags(GatewayFixture::start().await, 1).await;
    let link = |target: &str| Effect::Headers { headers: vec![("link".into(), format!("<{target}>; rel=\"next\""))] };
    for effect in [link("/v2/a/b/tags/list?n=1000"), link("/v2/a/b/tags/list"), Effect::Truncate { after: 3 }] {
        gateway.upstream().set_faults([Fault::new(effect.clone()).on(Kind::Tags)]);
        assert_eq!(gateway.get("a/b/tags/list").await.status, StatusCode::BAD_GATEWAY, "{effect:?}");
        gateway.clock.advance(FAILURE_REUSED_FOR);
    }
    // A link to the same page is a loop. An immediate retry does not follow it again.
    gateway.upstream().reset_counters();
    gateway.upstream().set_faults([Fault::new(link("/v2/a/b/tags/list?n=1")).on(Kind::Tags)]);
    for _ in 0..3 {
        assert_eq!(gateway.get("a/b/tags/list").await.status, StatusCode::BAD_GATEWAY);
    }
    assert_eq!(gateway.upstream().counters().of(Kind::Tags), 2);
    gateway.clock.advance(FAILURE_REUSED_FOR);
    gateway.upstream().set_faults([]);
    assert_eq!(tags_of(&gateway.get("a/b/tags/list").await), ["v0"]);
}

/// An image with a signature and an SBOM.
fn signed(seed: u64) -> (Image, Image, Image) {
    let image = Image::builder(seed).layers(&[100]).build();
    let signature = Image::artifact(seed + 1, "application/x-signature", image.manifest(), 50);
    let materials = Image::artifact(seed + 2, "application/x-sbom", image.manifest(), 60);
    (image, signature, materials)
}

#[tokio::test]
async fn referrers_are_listed_unchanged_and_can_be_pulled() {
    let gateway = GatewayFixture::start().await;
    let (image, signature, materials) = signed(10);
    for (tag, pushed) in [("1", &image), ("sig", &signature), ("sbom", &materials)] {
        gateway.upstream().push("a", tag, pushed);
    }
    let path = format!("a/referrers/{}", image.digest());
    let direct =
        client().get(format!("{}/v2/{path}", gateway.upstream().url())).send().await.unwrap().bytes().await.unwrap();
    for status in ["roadstead; fwd=uri-miss; fwd-status=200", "roadstead; hit"] {
        let answer = gateway.get(&path).await;
        assert_eq!((answer.status, answer.header("content-type")), (StatusCode::OK, OCI_INDEX));
        assert_eq!((answer.header("cache-status"), &answer.body), (status, &direct));
    }
    let head = gateway.head(&path).await;
    assert_eq!((head.header("content-length"), head.header("content-type")), (&*direct.len().to_string(), OCI_INDEX));

    let filtered = gateway.get(&format!("{path}?artifactType=application%2Fx-sbom")).await;
    assert_eq!(digests_of(&filtered), [materials.digest()]);
    assert_eq!(filtered.header("oci-filters-applied"), "artifactType");
    assert_eq!(gateway.upstream().counters().of(Kind::Referrers), 2, "ours, and the direct one");

    let pulled = gateway.get(&manifest("a", signature.digest())).await;
    assert_eq!(&pulled.body, signature.manifest().bytes());
    let payload = signature.layers()[0].digest();
    assert_eq!(gateway.get(&blob("a", payload)).await.digest(), payload);
}

#[tokio::test]
async fn an_image_without_referrers_has_an_empty_index() {
    let gateway = GatewayFixture::start().await;
    gateway.upstream().push("a", "1", &Image::builder(1).build());
    for path in [format!("a/referrers/{ABSENT}"), format!("unknown/referrers/{ABSENT}")] {
        let answer = gateway.get(&path).await;
        assert_eq!((answer.status, answer.header("content-type")), (StatusCode::OK, OCI_INDEX), "{path}");
        assert!(digests_of(&answer).is_empty(), "{path}");
    }
}

/// The fallback tag and index that clients maintain if a registry has no referrers API.
fn fallback(of: &Image) -> (String, Manifest) {
    let entry = of.manifest().descriptor();
    let list = format!(
        r#"{{"schemaVersion":2,"mediaType":"{OCI_INDEX}","manifests":[{{"mediaType":"{}","digest":"{}","size":{},"artifactType":"application/x-signature","annotations":{{"kept":"as it is"}}}}]}}"#,
        entry.media_type, entry.digest, entry.size
    );
    (of.manifest().subject().unwrap().replace(':', "-"), Manifest::raw(OCI_INDEX, list))
}

#[tokio::test]
async fn the_fallback_tag_is_used_without_the_referrers_api() {
    for unsupported in [
        Fault::status(404, "UNSUPPORTED"),
        Fault::status(405, "UNSUPPORTED"),
        Fault::bare_status(400, "bad request"),
        Fault::new(Effect::Headers { headers: vec![("content-type".into(), "text/html".into())] }),
    ] {
        let gateway = GatewayFixture::start().await;
        let (image, signature, _) = signed(20);
        let (tag, list) = fallback(&signature);
        gateway.upstream().push("a", "1", &image);
        gateway.upstream().push("a", &tag, &list);
        gateway.upstream().set_faults([unsupported.clone().on(Kind::Referrers)]);
        let path = format!("a/referrers/{}", image.digest());
        let answer = gateway.get(&path).await;
        assert_eq!((answer.status, &answer.body), (StatusCode::OK, list.bytes()), "{unsupported:?}");
    }
}

#[tokio::test]
async fn referrers_under_the_fallback_tag_are_at_most_a_minute_old() {
    let gateway = GatewayFixture::start().await;
    let (image, signature, other) = signed(30);
    let (tag, old) = fallback(&signature);
    let (_, new) = fallback(&other);
    let without_api = Fault::status(404, "UNSUPPORTED").on(Kind::Referrers);
    gateway.upstream().set_faults([without_api.clone()]);

    gateway.upstream().push("a", &tag, &old);
    gateway.get(&format!("a/referrers/{}", image.digest())).await;
    gateway.settle(old.digest()).await;

    gateway.upstream().push("a", &tag, &new);
    let listed_after = async |seconds| {
        gateway.clock.advance(Duration::from_secs(seconds));
        gateway.get(&format!("a/referrers/{}", image.digest())).await.body
    };
    assert_eq!(&listed_after(50).await, old.bytes());
    assert_eq!(&listed_after(11).await, new.bytes());
    gateway.settle(new.digest()).await;

    gateway.upstream().set_faults([without_api, Fault::status(404, "MANIFEST_UNKNOWN").on_manifests()]);
    assert!(!String::from_utf8_lossy(&listed_after(61).await).contains("sha256"), "the tag was deleted");
}

#[tokio::test]
async fn referrers_depend_only_on_the_upstream_that_supplied_the_image() {
    let gateway = GatewayFixture::with(vec![Config::default(), Config::default()], |_| {}).await;
    let (image, signature, materials) = signed(40);
    gateway.upstreams[0].push("a", "sbom", &materials);
    gateway.upstreams[1].push("a", "1", &image);
    gateway.upstreams[1].push("a", "sig", &signature);
    gateway.get(&manifest("a", "1")).await;
    gateway.settle(image.digest()).await;
    let path = format!("a/referrers/{}", image.digest());

    assert_eq!(digests_of(&gateway.get(&path).await), [signature.digest()]);
    assert_eq!(gateway.upstreams[0].counters().of(Kind::Referrers), 0);
    gateway.all_recorded().await;

    gateway.clock.advance(MINUTE);
    gateway.upstreams[1].set_faults([Fault::status(500, "UNKNOWN").on(Kind::Referrers)]);
    let stale = gateway.get(&path).await;
    assert_eq!((stale.status, digests_of(&stale)), (StatusCode::OK, vec![signature.digest().to_owned()]));
    assert!(stale.header("cache-status").starts_with("roadstead; hit; ttl="), "{stale:?}");

    gateway.get(&manifest("a", "sig")).await;
    let other = format!("a/referrers/{}", signature.digest());
    assert_eq!(gateway.get(&other).await.status, StatusCode::BAD_GATEWAY, "an empty list would be a lie");
}

#[tokio::test]
async fn referrers_of_a_lower_upstream_do_not_hide_those_of_a_higher_one() {
    let gateway = GatewayFixture::with(vec![Config::default(), Config::default()], |_| {}).await;
    let (image, signature, _) = signed(50);
    gateway.upstreams[0].push("a", "sig", &signature);
    // The second upstream lists a manifest that it does not have.
    let (tag, list) = fallback(&signature);
    gateway.upstreams[1].push("a", &tag, &list);
    for upstream in &gateway.upstreams {
        upstream.set_faults([Fault::status(404, "UNSUPPORTED").on(Kind::Referrers)]);
    }

    let listed = gateway.get(&format!("a/referrers/{}", image.digest())).await;
    assert_eq!(digests_of(&listed), [signature.digest()]);
    assert_eq!(&gateway.get(&manifest("a", signature.digest())).await.body, signature.manifest().bytes());

    // Content from the first upstream is also served for a blob that only a manifest of the second upstream refers to.
    let naming = Image::builder(51).layers(&[900]).build();
    let having = Image::builder(51).layers(&[900]).build();
    gateway.upstreams[1].push("b", "named", naming.manifest());
    gateway.upstreams[0].push("b", "had", &having);
    assert_eq!(gateway.get(&manifest("b", "named")).await.status, StatusCode::OK);
    let layer = having.layers()[0].digest();
    assert_eq!(gateway.get(&blob("b", layer)).await.digest(), layer);
}
