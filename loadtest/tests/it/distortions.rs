//! Faults that distort answers: wrong headers, redirects, endless and slow bodies.

use std::time::{Duration, Instant};

use reqwest::{Method, Response};
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::registry::{Auth, Config, Effect, Fault, Kind, Redirect, TokenAuth};

use crate::registry_fixture::{REPOSITORY, RegistryFixture, drain, header, manifest_path};

impl RegistryFixture {
    async fn get_range(&self, range: &str) -> Response {
        self.request(Method::GET, &self.layer_path()).header("range", range).send().await.unwrap()
    }
}

#[tokio::test]
async fn a_single_answer_can_be_slowed_down() {
    let registry = RegistryFixture::start().await;
    registry.upstream.set_faults([Fault::bandwidth(500_000).on(Kind::BlobGet).times(1)]);
    let started = Instant::now();
    let body = registry.get_layer().await.bytes().await.unwrap();
    assert!(started.elapsed() >= Duration::from_millis(150), "{:?}", started.elapsed());
    assert_eq!(digest_of(&body), registry.layer().digest());
}

#[tokio::test]
async fn a_low_bandwidth_sends_single_bytes() {
    let registry = RegistryFixture::start().await;
    registry.upstream.set_faults([Fault::bandwidth(20).on(Kind::BlobGet)]);
    let mut response = registry.get_layer().await;
    assert_eq!(response.chunk().await.unwrap().unwrap().len(), 1);
}

#[tokio::test]
async fn an_endless_body_continues_after_the_content() {
    let registry = RegistryFixture::start().await;
    registry.upstream.set_faults([Fault::new(Effect::Endless)]);

    for path in [registry.layer_path(), manifest_path("1")] {
        let mut response = registry.get(&path).await;
        assert_eq!(header(&response, "content-length"), None);
        let mut received = Vec::new();
        while received.len() < 1_000_000 {
            received.extend_from_slice(&response.chunk().await.unwrap().unwrap());
        }
        if path == registry.layer_path() {
            assert_eq!(digest_of(&received[..100_000]), registry.layer().digest());
        }
    }

    // A range starts at the requested offset and is endless too.
    let mut response = registry.get_range("bytes=10-19").await;
    let mut received = 0;
    while received < 1_000_000 {
        received += response.chunk().await.unwrap().unwrap().len();
    }
    drop(response);
    registry.upstream.wait_for(|counters| counters.aborted(Kind::BlobGet) == 2).await;
}

#[tokio::test]
async fn a_redirect_can_lead_to_any_location() {
    let registry = RegistryFixture::start().await;
    let url = registry.upstream.url();
    let cdn = registry.upstream.cdn_url();
    let digest = registry.layer().digest().to_owned();

    for (template, location) in [
        ("http://registry.invalid/x", "http://registry.invalid/x".to_owned()),
        ("{registry}{target}", format!("{url}{}", registry.layer_path())),
        ("{cdn}/blobs/{reference}?signature=0", format!("{cdn}/blobs/{digest}?signature=0")),
    ] {
        registry.upstream.set_faults([Fault::redirect_to(template).on(Kind::BlobGet)]);
        let response = registry.get_layer().await;
        assert_eq!((response.status().as_u16(), header(&response, "location")), (307, Some(location.as_str())));
    }

    let expired = format!("{cdn}/blobs/{digest}?signature=0");
    assert_eq!(registry.client.get(&expired).send().await.unwrap().status(), 403);

    let see_other = Effect::RedirectTo { location: "/elsewhere".into(), status: 303 };
    registry.upstream.set_faults([Fault::new(see_other).on(Kind::ManifestGet)]);
    assert_eq!(registry.get(&manifest_path("1")).await.status(), 303);
}

#[tokio::test]
async fn signed_addresses_expire_while_a_body_is_sent() {
    let registry = RegistryFixture::with(Config { redirect: Some(Redirect::default()), ..Config::default() }).await;
    let location = header(&registry.get_layer().await, "location").unwrap().to_owned();
    registry.upstream.set_faults([
        Fault::new(Effect::ExpireRedirects { after: 1000 }).on(Kind::CdnGet),
        Fault::new(Effect::Hang { after: 999 }).on(Kind::CdnGet).times(1),
    ]);
    let hanging = registry.client.get(&location).send().await.unwrap();
    registry.upstream.wait_for(|counters| counters.bytes_of(registry.layer().digest()) == 999).await;
    // One byte is missing, so the address is still valid. It expires while the second body is sent.
    let second = registry.client.get(&location).send().await.unwrap();
    assert_eq!((second.status().as_u16(), second.bytes().await.unwrap().len()), (200, 100_000));
    assert_eq!(registry.client.get(&location).send().await.unwrap().status(), 403);
    // A body in progress continues after the expiry.
    registry.upstream.release();
    assert_eq!(digest_of(&hanging.bytes().await.unwrap()), registry.layer().digest());
}

#[tokio::test]
async fn tokens_expire_while_a_body_is_sent() {
    let registry = RegistryFixture::with(Config { auth: Auth::Token(TokenAuth::default()), ..Config::default() }).await;
    let answer = registry.get(&format!("/token?service=synthetic&scope=repository:{REPOSITORY}:pull")).await;
    let answer: serde_json::Value = serde_json::from_slice(&answer.bytes().await.unwrap()).unwrap();
    let token = answer["token"].as_str().unwrap();
    let get = || registry.request(Method::GET, &registry.layer_path()).bearer_auth(token).send();
    let expire = Fault::new(Effect::ExpireTokens { after: 60_000 }).on(Kind::BlobGet);
    registry.upstream.set_faults([expire, Fault::new(Effect::Reset { after: 60_001 }).on(Kind::BlobGet)]);
    // The token is valid until that byte is sent, and a shorter range does not expire it.
    let part = registry.request(Method::GET, &registry.layer_path()).bearer_auth(token).header("range", "bytes=0-999");
    assert_eq!(part.send().await.unwrap().bytes().await.unwrap().len(), 1000);
    if let Ok(response) = get().await {
        assert!(!drain(response).await.1);
    }
    assert_eq!(get().await.unwrap().status(), 401);
}

#[tokio::test]
async fn every_answer_is_cut_off_after_a_number_of_its_own_bytes() {
    let registry = RegistryFixture::start().await;
    // `Truncate` instead of `Reset`, because a reset can discard bytes that the client has not read yet.
    registry.upstream.set_faults([Fault::new(Effect::Truncate { after: 40_000 }).of(registry.layer().digest())]);
    let mut received = Vec::new();
    let mut answers = 0;
    while received.len() < 100_000 {
        let (part, _) = drain(registry.get_range(&format!("bytes={}-", received.len())).await).await;
        assert!(!part.is_empty(), "{} bytes", received.len());
        received.extend(part);
        answers += 1;
    }
    assert_eq!((answers, digest_of(&received).as_str()), (3, registry.layer().digest()));
}

#[tokio::test]
async fn the_content_length_can_be_wrong() {
    let registry = RegistryFixture::start().await;
    registry.upstream.set_faults([Fault::new(Effect::WrongLength { by: 1 })]);
    assert_eq!(header(&registry.head(&registry.layer_path()).await, "content-length"), Some("100001"));
    let response = registry.get_layer().await;
    assert_eq!(response.content_length(), Some(100_001));
    let (received, complete) = drain(response).await;
    assert_eq!((received.len(), complete), (100_000, false));
    // If the length is too small, the answer ends cleanly and the connection stays usable.
    registry.upstream.set_faults([Fault::new(Effect::WrongLength { by: -1 })]);
    let (received, complete) = drain(registry.get_layer().await).await;
    assert_eq!((received.len(), complete), (99_999, true));
    assert_eq!(registry.get("/v2/").await.status(), 200);
}

#[tokio::test]
async fn the_content_range_can_be_wrong() {
    let registry = RegistryFixture::start().await;
    registry.upstream.set_faults([Fault::new(Effect::WrongRange { by: 5 })]);
    let response = registry.get_range("bytes=10-19").await;
    assert_eq!((response.status().as_u16(), header(&response, "content-range")), (206, Some("bytes 15-24/100000")));
    assert_eq!(response.bytes().await.unwrap(), registry.layer().content().bytes()[10..20]);
    registry.upstream.set_faults([Fault::new(Effect::WrongRange { by: -5 })]);
    assert_eq!(header(&registry.get_range("bytes=10-19").await, "content-range"), Some("bytes 5-14/100000"));
    assert_eq!(header(&registry.get_layer().await, "content-range"), None);
}

#[tokio::test]
async fn the_digest_header_can_be_wrong() {
    let registry = RegistryFixture::start().await;
    registry.upstream.set_faults([Fault::new(Effect::WrongDigest)]);
    for response in [registry.get(&manifest_path("1")).await, registry.head(&manifest_path("1")).await] {
        let digest = header(&response, "docker-content-digest").unwrap();
        assert!(digest.starts_with("sha256:") && digest != registry.image.digest(), "{digest}");
    }
    assert_eq!(header(&registry.get(&manifest_path("none")).await, "docker-content-digest"), None);
}

#[tokio::test]
async fn a_captive_portal_replaces_every_answer() {
    let registry = RegistryFixture::with(Config { auth: Auth::Token(TokenAuth::default()), ..Config::default() }).await;
    registry.upstream.set_faults([Fault::new(Effect::Garbage)]);
    for path in [manifest_path("1"), "/token?service=synthetic".into(), registry.layer_path()] {
        let response = registry.get(&path).await;
        assert_eq!((response.status().as_u16(), header(&response, "docker-content-digest")), (200, None));
        assert_eq!(header(&response, "content-type"), Some("text/html; charset=utf-8"));
        assert!(response.text().await.unwrap().starts_with("<!DOCTYPE html>"));
    }
    assert_eq!(registry.upstream.counters().of(Kind::Token), 1);
}

#[tokio::test]
async fn the_token_endpoint_can_fail_too() {
    let registry = RegistryFixture::with(Config { auth: Auth::Token(TokenAuth::default()), ..Config::default() }).await;
    let too_many = Fault::status(429, "TOOMANYREQUESTS").on(Kind::Token);
    registry.upstream.set_faults([too_many, Fault::header("retry-after", "3").on(Kind::Token)]);
    let refused = registry.get("/token?service=synthetic").await;
    assert_eq!((refused.status().as_u16(), header(&refused, "retry-after")), (429, Some("3")));
    assert_eq!(registry.get("/v2/").await.status(), 401);
}

#[tokio::test]
async fn tags_of_manifests_are_missing_or_opaque() {
    let registry = RegistryFixture::start().await;
    let revalidate =
        |tag: String| registry.request(Method::GET, &manifest_path("1")).header("if-none-match", tag).send();
    let digest_tag = format!("\"{}\"", registry.image.digest());
    registry.upstream.set_faults([Fault::new(Effect::OmitEtag).on_manifests()]);
    assert_eq!(header(&registry.head(&manifest_path("1")).await, "etag"), None);
    assert_eq!(revalidate(digest_tag.clone()).await.unwrap().status(), 200);
    registry.upstream.set_faults([Fault::new(Effect::OpaqueEtag).on_manifests()]);
    let opaque = header(&registry.head(&manifest_path("1")).await, "etag").unwrap().to_owned();
    assert!(!opaque.contains("sha256"), "{opaque}");
    assert_eq!(revalidate(digest_tag).await.unwrap().status(), 200);
    assert_eq!(revalidate(opaque).await.unwrap().status(), 304);
}

#[tokio::test]
async fn head_of_a_blob_is_404_until_the_first_get() {
    let registry = RegistryFixture::start().await;
    registry.upstream.set_faults([Fault::new(Effect::ColdHead).on(Kind::BlobGet).on(Kind::BlobHead)]);
    assert_eq!(registry.head(&registry.layer_path()).await.status(), 404);
    assert_eq!(registry.get_layer().await.status(), 200);
    assert_eq!(registry.head(&registry.layer_path()).await.status(), 200);
}
