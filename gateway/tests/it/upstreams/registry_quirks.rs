//! Registries as they are: requests that only save work decide nothing, and an odd answer fails only its request.

use reqwest::StatusCode;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Effect, Fault, Kind, Profile, Redirect, TokenAuth};
use serde_json::json;

use crate::support::api::{ApiFixture, v4};
use crate::support::gateway::{GatewayFixture, blob, manifest};
use crate::support::scripted_proxy::Reply::{AskForPassword, AskForToken, Code, Issue, Pass};
use crate::support::scripted_proxy::{Script, ScriptedProxy, To};

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[200_000]).build()
}

/// The `GET`s of blobs without `Range`. The gateway sends that header with no other request.
fn whole_downloads(gateway: &GatewayFixture) -> u64 {
    let counters = gateway.upstream().counters();
    counters.of(Kind::BlobGet) - counters.ranged()
}

async fn signed_in(config: Config) -> GatewayFixture {
    GatewayFixture::with(vec![config], |settings| {
        settings[0].credentials = Some(GatewayFixture::credentials("user", "secret"))
    })
    .await
}

async fn is_failing(gateway: &GatewayFixture) -> bool {
    gateway.counted("roadstead_upstream_breaker", "} 2").await
}

#[tokio::test]
async fn every_known_registry_serves_two_images_with_one_layer_and_their_lists() {
    for profile in Profile::ALL {
        let gateway = signed_in(profile.config()).await;
        let image = image(1);
        let layer = image.layers()[0].digest();
        let project = if profile == Profile::Harbor { "proxy/" } else { "" };

        for name in ["team/python", "team/node"] {
            gateway.upstream().push(name, "x", &image);
            let name = format!("{project}{name}");
            assert_eq!(gateway.get(&manifest(&name, "x")).await.digest(), image.digest(), "{profile}");
            assert_eq!(gateway.get(&blob(&name, layer)).await.digest(), layer, "{profile}: {name}");
            gateway.settle(layer).await;
            for list in ["tags/list".to_owned(), format!("referrers/{}", image.digest())] {
                let is_denied = profile == Profile::Ecr && list == "tags/list";
                let status = if is_denied { StatusCode::FORBIDDEN } else { StatusCode::OK };
                assert_eq!(gateway.get(&format!("{name}/{list}")).await.status, status, "{profile}: {list}");
            }
        }

        assert!(gateway.upstream().counters().bytes_of(layer) <= 200_001, "{profile}: the layer is downloaded once");
        assert_eq!(gateway.get(&manifest("missing", "x")).await.status, StatusCode::NOT_FOUND, "{profile}");
    }
}

#[tokio::test]
async fn a_failed_head_of_a_layer_decides_nothing() {
    let statuses =
        [(400, "UNKNOWN"), (403, "DENIED"), (404, "BLOB_UNKNOWN"), (429, "TOOMANYREQUESTS"), (500, "UNKNOWN")];
    let others = [Fault::new(Effect::Disconnect), Fault::new(Effect::Garbage), Fault::header("content-length", "0")];
    for fault in statuses.map(|(status, code)| Fault::status(status, code)).into_iter().chain(others) {
        let gateway = GatewayFixture::start().await;
        let image = image(2);
        let layer = image.layers()[0].digest();
        gateway.upstream().set_faults([fault.clone().on(Kind::BlobHead)]);
        for name in ["one", "two"] {
            gateway.upstream().push(name, "x", &image);
            assert_eq!(gateway.head(&blob(name, layer)).await.header("content-length"), "200000", "{fault:?}");
            assert_eq!(gateway.get(&blob(name, layer)).await.digest(), layer, "{fault:?}");
            gateway.settle(layer).await;
        }
        assert!(!is_failing(&gateway).await, "{fault:?}");
    }
}

#[tokio::test]
async fn heads_of_a_layer_without_a_stated_length_share_its_one_download() {
    let gateway = GatewayFixture::start().await;
    let image = image(5);
    let layer = image.layers()[0].digest();
    gateway.upstream().push("a", "x", &image);
    gateway
        .upstream()
        .set_faults([Fault::new(Effect::Chunked).on(Kind::BlobHead), Fault::new(Effect::Chunked).on(Kind::BlobGet)]);
    for _ in 0..3 {
        assert_eq!(gateway.head(&blob("a", layer)).await.status, StatusCode::OK);
    }
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
    assert_eq!(whole_downloads(&gateway), 1);
}

#[tokio::test]
async fn a_refused_head_of_a_manifest_is_repeated_as_get() {
    for status in [400, 401, 404, 500] {
        let gateway = GatewayFixture::start().await;
        gateway.upstream().set_faults([Fault::status(status, "MANIFEST_UNKNOWN").on(Kind::ManifestHead)]);
        for (seed, tag) in [(20, "x"), (21, "y")] {
            gateway.upstream().push("a", tag, &image(seed));
            assert_eq!(gateway.get(&manifest("a", tag)).await.digest(), image(seed).digest(), "{status}");
        }
    }
}

#[tokio::test]
async fn a_layer_is_downloaded_again_if_no_probe_confirms_it() {
    for (is_stored, status) in [(true, 400), (true, 403), (false, 400)] {
        let gateway = GatewayFixture::start().await;
        let image = image(3);
        let layer = image.layers()[0].digest();
        gateway.upstream().push("one", "x", &image);
        gateway.upstream().push("two", "x", &image);
        let refused = |kind| Fault::status(status, "DENIED").on(kind).in_repository("two").times(1);
        let hangs = Fault::new(Effect::Hang { after: 100_000 }).on(Kind::BlobGet).in_repository("one");
        gateway.upstream().set_faults([refused(Kind::BlobHead), refused(Kind::BlobGet), hangs]);
        let _first = gateway.begin(&blob("one", layer)).await;
        if is_stored {
            gateway.upstream().release();
            gateway.settle(layer).await;
        }
        assert_eq!(gateway.get(&blob("two", layer)).await.digest(), layer, "stored: {is_stored}");
    }
}

#[tokio::test]
async fn repositories_that_no_probe_confirms_download_a_layer_once_each() {
    let gateway = GatewayFixture::start().await;
    let image = image(6);
    let layer = image.layers()[0].digest();
    gateway.upstream().push("one", "x", &image);
    gateway.upstream().push("two", "x", &image);
    let hangs = Fault::new(Effect::Hang { after: 100_000 }).on(Kind::BlobGet);
    gateway.upstream().set_faults([
        Fault::refuse_head(),
        Fault::new(Effect::IgnoreRange),
        Fault::new(Effect::Chunked),
        hangs,
    ]);
    let mut pulls = Vec::new();
    for name in ["one", "two", "one", "two"] {
        pulls.push(gateway.begin(&blob(name, layer)).await);
    }
    assert_eq!(whole_downloads(&gateway), 2);
}

#[tokio::test]
async fn a_layer_that_no_probe_confirmed_during_its_download_is_there_in_an_outage() {
    let mut gateway = GatewayFixture::start().await;
    let image = image(7);
    let layer = image.layers()[0].digest();
    gateway.upstream().push("one", "x", &image);
    gateway.upstream().push("two", "x", &image);
    let refused = |kind| Fault::status(400, "UNKNOWN").on(kind).in_repository("two").times(1);
    let hangs = Fault::new(Effect::Hang { after: 100_000 }).on(Kind::BlobGet).in_repository("one");
    gateway.upstream().set_faults([refused(Kind::BlobHead), refused(Kind::BlobGet), hangs]);
    let first = gateway.begin(&blob("one", layer)).await;
    assert_eq!(gateway.get(&blob("two", layer)).await.digest(), layer);
    gateway.upstream().release();
    drop(first);
    gateway.restart().await;
    gateway.upstream().stop().await;
    assert_eq!(gateway.get(&blob("two", layer)).await.digest(), layer);
}

#[tokio::test]
async fn head_and_get_of_a_deleted_layer_agree_and_are_remembered() {
    let gateway = GatewayFixture::start().await;
    let image = image(4);
    gateway.upstream().push("a", "x", image.manifest());
    gateway.get(&manifest("a", "x")).await;
    gateway.upstream().reset_counters();
    let path = blob("a", image.layers()[0].digest());
    for _ in 0..3 {
        assert_eq!(gateway.head(&path).await.status, StatusCode::NOT_FOUND);
    }
    assert_eq!(gateway.get(&path).await.status, StatusCode::NOT_FOUND);
    assert_eq!(gateway.upstream().counters().total(), 2, "one HEAD, and one GET of a byte");
}

#[tokio::test]
async fn a_token_has_the_reading_scopes_of_the_challenge_for_its_repository() {
    for (asked, requested) in [
        ("repository:a/b:metadata_read,push", "repository:a/b:metadata_read,pull"),
        ("repository:tenant/a/b:pull", "repository:tenant/a/b:pull"),
        ("aws", "aws repository:a/b:pull"),
        ("repository:user/image:pull registry:catalog:*", "repository:a/b:pull"),
    ] {
        let auth = Auth::Token(TokenAuth { challenge_scope: Some(asked.into()), ..TokenAuth::default() });
        let gateway = GatewayFixture::with(vec![Config { auth, ..Config::default() }], |_| {}).await;
        gateway.get(&manifest("a/b", "x")).await;
        assert_eq!(gateway.upstream().counters().of_key(Kind::Token, requested), 1, "{asked}");
    }
}

#[tokio::test]
async fn a_redirect_to_another_repository_gets_a_token_for_that_one() {
    let gateway = signed_in(Profile::Harbor.config()).await;
    let image = image(5);
    gateway.upstream().push("library/demo", "x", &image);
    assert_eq!(gateway.get(&manifest("proxy/demo", "x")).await.digest(), image.digest());
}

#[tokio::test]
async fn an_endpoint_that_gives_no_token_without_a_scope_pauses_nothing() {
    fn reply(to: To, sent: &str, login: u16) -> crate::support::scripted_proxy::Reply {
        match (to, sent) {
            (To::Login, _) => Code(login, "DENIED"),
            (To::Token, _) => Issue("a"),
            (_, "") => AskForToken,
            (To::Invented, _) => Code(401, "UNAUTHORIZED"),
            _ => Pass,
        }
    }

    let scripts: [Script; 3] =
        [|to, sent| reply(to, sent, 400), |to, sent| reply(to, sent, 401), |to, sent| reply(to, sent, 500)];
    for script in scripts {
        let gateway = signed_in(Config::default()).await;
        gateway.upstream().push("a", "x", &image(6));
        gateway.upstream().push("b", "x", &image(7));
        let (_proxy, proxied) = ScriptedProxy::start(&gateway, script).await;
        for (name, status) in [("a", 200), ("invented", 404), ("b", 200)] {
            assert_eq!(gateway.get_url(&proxied.url(&manifest(name, "x"))).await.status.as_u16(), status, "{name}");
        }
    }
}

#[tokio::test]
async fn a_closed_repository_is_not_there_although_no_other_is_known_and_the_endpoint_requires_a_scope() {
    let gateway = signed_in(Config::default()).await;
    let script: Script = |to, _| match to {
        To::Login => Code(400, "UNSUPPORTED"),
        To::Token => Code(403, "DENIED"),
        _ => AskForToken,
    };
    let (_proxy, proxied) = ScriptedProxy::start(&gateway, script).await;
    assert_eq!(gateway.get_url(&proxied.url(&manifest("a", "x"))).await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn probes_do_not_repeat_a_password_that_was_changed() {
    let basic = |password| Auth::Basic(Credentials::new("user", password));
    let gateway = signed_in(Config { auth: basic("secret"), ..Config::default() }).await;
    gateway.upstream().push("a", "x", &image(22));
    gateway.get(&manifest("a", "x")).await;
    gateway.upstream().set_auth(basic("changed"));
    gateway.upstream().reset_counters();
    let paths: Vec<_> = (30..50).map(|seed| blob("a", image(seed).layers()[0].digest())).collect();
    futures::future::join_all(paths.iter().map(|path| gateway.head(path))).await;
    let refused = gateway.upstream().counters().of(Kind::BlobHead);
    assert!(refused <= 6, "{refused} probes had the old password");
}

#[tokio::test]
async fn a_connection_test_needs_no_token_without_a_scope() {
    for status in [400, 401, 403] {
        let api = ApiFixture::over(signed_in(Profile::Acr.config()).await).await;
        api.gateway.upstream().set_faults([Fault::status(status, "DENIED").on(Kind::Token).times(1)]);
        let tested = api.admin().post("/api/v4/virtual_registries/container/upstreams/1/test", json!({})).await;
        assert_eq!(tested.body["success"], true, "{status}");
    }
}

#[tokio::test]
async fn a_list_that_the_password_does_not_open_pauses_no_sign_in() {
    let gateway = signed_in(Config::default()).await;
    gateway.upstream().push("a", "latest", &image(8));
    gateway.upstream().push("a", "y", &image(9));
    let script: Script = |to, sent| if to == To::Root || !sent.is_empty() { Pass } else { AskForPassword };
    let (_proxy, proxied) = ScriptedProxy::start(&gateway, script).await;
    let challenge = Fault::header("www-authenticate", "Basic realm=a").on(Kind::Tags);
    gateway.upstream().set_faults([Fault::status(401, "UNAUTHORIZED").on(Kind::Tags), challenge]);
    for (path, status) in [("a/manifests/latest", 200), ("a/tags/list", 403), ("a/manifests/y", 200)] {
        assert_eq!(gateway.get_url(&proxied.url(path)).await.status.as_u16(), status, "{path}");
    }
}

#[tokio::test]
async fn failing_lists_and_signatures_pause_no_pulls() {
    let gateway = GatewayFixture::start().await;
    let digest = image(10).digest().to_owned();
    // An answer would end the series of faults, so the images are cached first.
    for seed in 10..16 {
        gateway.upstream().push(&format!("a{seed}"), "x", &image(10));
        gateway.get(&manifest(&format!("a{seed}"), "x")).await;
    }

    for seed in 10..16 {
        let tag = format!("{}.sig", digest.replace(':', "-"));
        let failing = Fault::status(500, "UNKNOWN");
        let of_tag = Fault { reference: Some(tag.clone()), ..failing.clone() };
        gateway.upstream().set_faults([of_tag, failing.on(Kind::Tags).on(Kind::Referrers)]);
        let signature = format!("manifests/{tag}");
        // The list falls back on the stored tags.
        for (path, status) in [("tags/list".to_owned(), 200), (format!("referrers/{digest}"), 502), (signature, 502)] {
            assert_eq!(gateway.get(&format!("a{seed}/{path}")).await.status, status, "{path}");
        }
    }

    assert!(!is_failing(&gateway).await);
}

#[tokio::test]
async fn the_limit_of_a_web_site_behind_referrers_pauses_no_pulls() {
    for target in ["{cdn}/-/packages", "{cdn}{target}"] {
        let gateway = GatewayFixture::start().await;
        gateway.upstream().push("a", "x", &image(17));
        let site = [Fault::bare_status(429, "later"), Fault::header("content-type", "text/html")];
        let redirect = Fault::redirect_to(target).on(Kind::Referrers);
        gateway.upstream().set_faults(site.map(|fault| fault.on(Kind::Other)).into_iter().chain([redirect]));
        assert_eq!(
            gateway.get(&format!("a/referrers/{}", image(17).digest())).await.status,
            StatusCode::OK,
            "{target}"
        );
        assert_eq!(gateway.get(&manifest("a", "x")).await.status, StatusCode::OK, "{target}");
    }
}

#[tokio::test]
async fn a_name_that_an_upstream_cannot_have_is_not_there() {
    let with_tokens = Config { auth: Auth::Token(TokenAuth::default()), ..Config::default() };
    for (config, kind) in [(Config::default(), Kind::ManifestGet), (with_tokens, Kind::Token)] {
        let gateway = GatewayFixture::with(vec![config, Config::default()], |_| {}).await;
        gateway.upstreams[0].set_faults([Fault::status(400, "NAME_INVALID").on(kind)]);
        gateway.upstreams[1].push("library/demo", "x", &image(18));
        assert_eq!(gateway.get(&manifest("library/demo", "x")).await.status, StatusCode::OK, "{kind:?}");
        assert_eq!(gateway.get(&manifest("library/demo", "y")).await.status, StatusCode::NOT_FOUND, "{kind:?}");
    }
}

#[tokio::test]
async fn tags_are_listed_by_a_registry_that_refuses_the_page_size() {
    let gateway = GatewayFixture::start().await;
    gateway.upstream().push("a", "x", &image(19));
    gateway.upstream().set_faults([Fault::status(400, "PAGINATION_NUMBER_INVALID").on(Kind::Tags).times(1)]);
    assert_eq!(gateway.get("a/tags/list").await.status, StatusCode::OK);
}

#[tokio::test]
async fn a_denied_tag_list_does_not_make_a_repository_unknown() {
    let gateway = GatewayFixture::start().await;
    gateway.upstream().push("pulled", "x", &Image::builder(1).build());
    gateway.upstream().set_faults([Fault::status(403, "DENIED").on(Kind::Tags)]);
    assert_eq!(gateway.get(&manifest("pulled", "x")).await.status, 200);

    let of_pulled = gateway.get("pulled/tags/list").await;
    let of_unknown = gateway.get("unknown/tags/list").await;

    assert_eq!((of_pulled.status.as_u16(), of_pulled.code().as_str()), (403, "DENIED"));
    assert_eq!((of_unknown.status.as_u16(), of_unknown.code().as_str()), (404, "NAME_UNKNOWN"));
}

#[tokio::test]
async fn the_target_of_a_redirect_can_say_that_a_blob_is_missing() {
    let image = Image::builder(1).layers(&[10]).build();
    for (fault, status) in [
        (Fault::status(404, "BLOB_UNKNOWN"), 404),
        (Fault::bare_status(404, "<Error><Code>NoSuchKey</Code></Error>"), 404),
        (Fault::bare_status(404, "blocked"), 502),
    ] {
        let config = Config { redirect: Some(Redirect::default()), ..Config::default() };
        let gateway = GatewayFixture::with(vec![config], |_| {}).await;
        gateway.upstream().push("a", "x", &image);
        gateway.upstream().set_faults([fault.clone().on(Kind::CdnGet)]);

        let answer = gateway.get(&blob("a", image.layers()[0].digest())).await;

        assert_eq!(answer.status, status, "{fault:?}");
    }
}

#[tokio::test]
async fn a_registry_that_has_moved_is_not_said_to_reject_its_password() {
    let credentials = Credentials::new("user", "secret");
    let moved = Config { auth: Auth::Basic(credentials), ..Config::default() };
    let gateway = GatewayFixture::with(vec![Config::default(), moved], |settings| {
        settings[0].credentials = Some(GatewayFixture::credentials("user", "secret"))
    });
    let api = ApiFixture::over(gateway.await).await;
    let new_address = api.gateway.upstreams[1].url();
    api.gateway.upstream().set_faults([Fault::redirect_to(&format!("{new_address}/v2/"))]);

    let test = api.admin().post(&v4("upstreams/1/test"), json!({})).await.body;
    let pull = api.gateway.get(&manifest("a", "x")).await;

    let advice = format!("has moved to {}", new_address.trim_start_matches("http://"));
    assert!(test["result"].as_str().unwrap().contains(&advice), "{test}");
    assert_eq!(pull.status, 502);
    assert!(api.gateway.counted("roadstead_upstream_requests_total", "outcome=\"redirect\"").await);
}
