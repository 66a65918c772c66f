//! An upstream's own error message reaches admins and the upstream's maintainers, and nobody else.

use reqwest::Method;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Effect, Fault, Kind, Redirect, TokenAuth};
use serde_json::Value;

use crate::support::answer::Answer;
use crate::support::api::{ApiClient, ApiFixture, v4};
use crate::support::gateway::{GatewayFixture, blob, eventually, manifest};

const PASSWORD: &str = "correct horse";
const MESSAGE: &str = "role/cache may not do that";

fn error(status: u16, code: &str, message: &str) -> Fault {
    Fault::new(Effect::Status { status, code: Some(code.to_owned()), message: message.to_owned() })
}

/// A gateway whose upstream needs a token, and redirects downloads.
async fn signed_in() -> ApiFixture {
    let credentials = Some(Credentials::new("robot", PASSWORD));
    let auth = Auth::Token(TokenAuth { credentials, anonymous: false, ..TokenAuth::default() });
    let config = Config { auth, redirect: Some(Redirect::default()), ..Config::default() };

    let stored = Some(GatewayFixture::credentials("robot", PASSWORD));
    ApiFixture::over(GatewayFixture::with(vec![config], |settings| settings[0].credentials = stored).await).await
}

async fn story_for(caller: ApiClient<'_>, answer: &Answer) -> String {
    caller.story(answer.header("x-request-id")).await.to_string()
}

#[tokio::test]
async fn every_fault_and_miss_has_its_explanation() {
    for fault in [
        error(400, "BAD_REQUEST", MESSAGE).on(Kind::Token),
        error(401, "UNAUTHORIZED", MESSAGE).on(Kind::Token),
        Fault::bare_status(429, &format!(r#"{{"details":"{MESSAGE}"}}"#)).on(Kind::Token),
        error(403, "DENIED", MESSAGE).on_manifests(),
        error(404, "NAME_UNKNOWN", MESSAGE).on_manifests(),
        error(429, "TOOMANYREQUESTS", MESSAGE).on_manifests(),
        error(500, "UNKNOWN", MESSAGE).on_manifests(),
    ] {
        let api = signed_in().await;
        api.gateway.upstream().set_faults([fault.clone()]);

        // The second pull gets a remembered answer, or meets a pause.
        for _ in 0..2 {
            let answer = api.gateway.get(&manifest("a", "1")).await;

            assert!(!answer.message().contains(MESSAGE), "{fault:?}");
            assert!(story_for(api.admin(), &answer).await.contains(MESSAGE), "{fault:?}");
            assert!(story_for(api.maintainer(), &answer).await.contains(MESSAGE), "{fault:?}");
            assert!(!story_for(api.reader(), &answer).await.contains(MESSAGE), "{fault:?}");
        }
    }
}

#[tokio::test]
async fn a_rejected_password_keeps_an_explanation_that_the_check_of_the_password_lacks() {
    let api = signed_in().await;
    let for_repository = error(400, "BAD_REQUEST", MESSAGE).on(Kind::Token).times(1);
    let without_repository = error(403, "FORBIDDEN", "Forbidden").on(Kind::Token).skip(1);
    api.gateway.upstream().set_faults([for_repository, without_repository]);

    // The second pull meets the pause.
    for _ in 0..2 {
        let answer = api.gateway.get(&manifest("a", "1")).await;

        let story = story_for(api.admin(), &answer).await;
        assert!(story.contains("refuses the stored credentials") && story.contains(MESSAGE), "{story}");
    }
}

#[tokio::test]
async fn a_group_that_only_uses_an_upstream_does_not_see_its_explanations() {
    let api = signed_in().await;
    let gateway = &api.gateway;
    let link = Command::Link { registry: RegistryId(2), upstream: UpstreamId(1), at_most: 10, across_groups: true };
    gateway.meta.propose(link).await.unwrap();
    gateway.upstream().set_faults([error(400, "BAD_REQUEST", MESSAGE).on(Kind::Token)]);
    let url = format!("{}/v2/virtual_registries/container/2/{}", gateway.base(), manifest("a", "1"));
    eventually("the upstream is shared", async || gateway.get_url(&url).await.status == 502).await;

    let answer = gateway.get_url(&url).await;

    assert!(story_for(api.admin(), &answer).await.contains(MESSAGE));
    assert!(!story_for(api.other_maintainer(), &answer).await.contains(MESSAGE));
}

#[tokio::test]
async fn nobody_sees_a_redirect_targets_message_or_one_that_quotes_the_password() {
    let image = Image::builder(1).layers(&[10]).build();
    for fault in [
        error(500, "UNKNOWN", MESSAGE).on(Kind::CdnGet),
        error(451, "DENIED", MESSAGE).on(Kind::CdnGet),
        error(400, "BAD_REQUEST", &format!("{MESSAGE} with {PASSWORD}")).on(Kind::Token),
    ] {
        let api = signed_in().await;
        api.gateway.upstream().push("a", "1", &image);
        api.gateway.upstream().set_faults([fault.clone()]);

        let answer = api.gateway.get(&blob("a", image.layers()[0].digest())).await;

        assert!(!story_for(api.admin(), &answer).await.contains(MESSAGE), "{fault:?}");
    }
}

#[tokio::test]
async fn a_connection_test_shows_the_explanation_outside_of_gitlabs_result() {
    let api = signed_in().await;
    api.gateway.upstream().set_faults([error(400, "BAD_REQUEST", MESSAGE).on(Kind::Token)]);
    let url = format!("{}{}", api.gateway.base(), v4("upstreams/1/test"));

    for (token, reason) in [
        ("rst_maintainer", format!("400 - Bad Request; the upstream says: BAD_REQUEST: {MESSAGE}")),
        ("rst_reader", "400 - Bad Request".to_owned()),
    ] {
        let headers = [("private-token", token), ("x-error-codes", "true")];
        let response = api.gateway.send(Method::POST, &url, &headers).await.unwrap();
        let test: Value = serde_json::from_slice(&response.bytes().await.unwrap()).unwrap();

        assert_eq!(test["failure"]["reason"], reason, "{test}");
        assert_eq!(test["result"], "Error: 400 - Bad Request");
    }
}
