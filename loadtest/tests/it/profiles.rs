//! The profiles behave like the registries that they imitate.

use reqwest::{Method, RequestBuilder, Response};
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Auth, Config, Kind, Profile, RateLimit, Recipe};
use serde_json::Value;

use crate::registry_fixture::{REPOSITORY, RegistryFixture, blob_path, header, manifest_path};

const USER: Option<(&str, &str)> = Some(("user", "secret"));

async fn start_registry(profile: Profile) -> RegistryFixture {
    RegistryFixture::with(profile.config()).await
}

async fn json(response: Response) -> Value {
    serde_json::from_slice(&response.bytes().await.unwrap()).unwrap()
}

/// The status, code and message of an error response, on one line.
async fn error(request: RequestBuilder) -> String {
    let response = request.send().await.unwrap();
    let status = response.status().as_u16();
    let error = &json(response).await["errors"][0];
    format!("{status} {} {}", error["code"].as_str().unwrap(), error["message"].as_str().unwrap())
}

impl RegistryFixture {
    /// Status, realm and service of the challenge for `/v2/`, without the address of the upstream.
    async fn challenge(&self) -> (u16, String, String) {
        let refused = self.get("/v2/").await;
        let challenge = header(&refused, "www-authenticate").unwrap().to_owned();
        let value =
            |name: &str| challenge.split(&format!("{name}=\"")).nth(1).unwrap_or_default().split('"').next().unwrap();
        let realm = value("realm").strip_prefix(&self.upstream.url()).unwrap().to_owned();
        (refused.status().as_u16(), realm, value("service").to_owned())
    }

    async fn request_token_by_challenge(&self, repository: &str, user: Option<(&str, &str)>) -> Response {
        let (_, realm, service) = self.challenge().await;
        let request =
            self.request(Method::GET, &format!("{realm}?service={service}&scope=repository:{repository}:pull"));
        let request = match user {
            Some((user, password)) => request.basic_auth(user, Some(password)),
            None => request,
        };
        request.send().await.unwrap()
    }

    /// The answer of the token endpoint, and the token in its `token` or `access_token` field.
    async fn signed_in(&self, repository: &str, user: Option<(&str, &str)>) -> (Value, String) {
        let answer = self.request_token_by_challenge(repository, user).await;
        assert_eq!(answer.status(), 200);
        let answer: Value = serde_json::from_slice(&answer.bytes().await.unwrap()).unwrap();
        let token = answer.get("token").or(answer.get("access_token")).unwrap().as_str().unwrap().to_owned();
        (answer, token)
    }

    fn with_token(&self, method: Method, path: &str, token: &str) -> RequestBuilder {
        self.request(method, path).bearer_auth(token)
    }
}

#[tokio::test]
async fn every_registry_challenges_with_its_realm_and_service() {
    for (profile, realm, service) in [
        (Profile::DockerHub, "/token", "registry.docker.io"),
        (Profile::Dhi, "/token", "registry.docker.io"),
        (Profile::Quay, "/v2/auth", "quay.io"),
        (Profile::Ghcr, "/token", "ghcr.io"),
        (Profile::EcrPublic, "/token/", "public.ecr.aws"),
        (Profile::Acr, "/oauth2/token", "registry.azurecr.io"),
        (Profile::Harbor, "/service/token", "harbor-registry"),
        (Profile::Google, "/v2/token", ""),
        (Profile::Chainguard, "/token", "cgr.dev"),
    ] {
        let registry = start_registry(profile).await;
        assert_eq!(registry.challenge().await, (401, realm.to_owned(), service.to_owned()), "{profile}");
    }

    for profile in [Profile::Mcr, Profile::Kubernetes, Profile::Plain] {
        let ping = start_registry(profile).await.get("/v2/").await;
        assert_eq!((ping.status().as_u16(), header(&ping, "www-authenticate")), (200, None), "{profile}");
    }
}

#[tokio::test]
async fn token_fields_and_lifetimes_match_the_registry() {
    for (profile, fields, expires_in) in [
        (Profile::DockerHub, &["access_token", "expires_in", "token"][..], Some(300)),
        (Profile::Quay, &["token"], None),
        (Profile::Google, &["expires_in", "token"], Some(3600)),
        (Profile::Chainguard, &["token"], None),
        (Profile::Ghcr, &["token"], None),
        (Profile::EcrPublic, &["expires_in", "token"], Some(300)),
        (Profile::Acr, &["access_token"], None),
        (Profile::Harbor, &["access_token", "expires_in", "token"], Some(1800)),
    ] {
        let registry = start_registry(profile).await;
        let repository = if profile == Profile::Harbor { "proxy/library/demo" } else { REPOSITORY };
        let (answer, token) = registry.signed_in(repository, USER).await;
        assert_eq!(answer.as_object().unwrap().keys().collect::<Vec<_>>(), fields, "{profile}");
        assert_eq!(answer["expires_in"].as_u64(), expires_in, "{profile}");

        let path = format!("/v2/{repository}/manifests/1");
        let pull = registry.with_token(Method::GET, &path, &token).header("accept", "*/*");
        assert_eq!(pull.send().await.unwrap().status(), 200, "{profile}");
    }
}

#[tokio::test]
async fn some_registries_require_credentials() {
    for (profile, anonymous) in [
        (Profile::DockerHub, 200),
        (Profile::Dhi, 401),
        (Profile::Quay, 200),
        (Profile::Ghcr, 200),
        (Profile::EcrPublic, 200),
        (Profile::Acr, 401),
    ] {
        let registry = start_registry(profile).await;
        assert_eq!(registry.request_token_by_challenge(REPOSITORY, None).await.status(), anonymous, "{profile}");
        assert_eq!(registry.request_token_by_challenge(REPOSITORY, USER).await.status(), 200, "{profile}");
        assert_eq!(registry.get(&manifest_path("1")).await.status(), 401, "{profile}");
        assert_eq!(
            registry.request_token_by_challenge(REPOSITORY, Some(("user", "wrong"))).await.status(),
            401,
            "{profile}"
        );
    }
}

#[tokio::test]
async fn a_token_that_pulls_does_not_allow_everything() {
    let tags = format!("/v2/{REPOSITORY}/tags/list");
    for (profile, method, scope) in [
        (Profile::EcrPublic, Method::HEAD, "aws"),
        (Profile::Acr, Method::GET, "repository:library/demo:metadata_read"),
    ] {
        let registry = start_registry(profile).await;
        let (_, token) = registry.signed_in(REPOSITORY, USER).await;
        let path = if method == Method::HEAD { registry.layer_path() } else { tags.clone() };
        let refused = registry.with_token(method, &path, &token).send().await.unwrap();
        assert_eq!(refused.status(), 401, "{profile}");
        assert!(header(&refused, "www-authenticate").unwrap().contains(&format!("scope=\"{scope}\"")), "{profile}");
    }
}

#[tokio::test]
async fn most_registries_redirect_blobs() {
    for (profile, status, head) in [
        (Profile::DockerHub, 307, 200),
        (Profile::Dhi, 307, 200),
        (Profile::Mcr, 307, 200),
        (Profile::Quay, 302, 200),
        (Profile::Ghcr, 307, 200),
        (Profile::EcrPublic, 307, 200),
        (Profile::Acr, 307, 200),
        (Profile::Google, 302, 200),
        (Profile::Ecr, 307, 200),
        (Profile::Chainguard, 307, 200),
        (Profile::Plain, 200, 200),
    ] {
        let registry = start_registry(profile).await;
        registry.upstream.set_auth(Auth::None);

        let blob = registry.get_layer().await;
        assert_eq!(blob.status(), status, "{profile}");
        assert_eq!(registry.head(&registry.layer_path()).await.status(), head, "{profile}");
        if status != 200 {
            // The signature is only valid for a GET without credentials.
            let location = header(&blob, "location").unwrap();
            assert_eq!(registry.client.head(location).send().await.unwrap().status(), 403, "{profile}");
            assert_eq!(registry.client.get(location).bearer_auth("t").send().await.unwrap().status(), 400, "{profile}");
            assert_eq!(registry.client.get(location).send().await.unwrap().status(), 200, "{profile}");
        }
    }
}

#[tokio::test]
async fn docker_hub_counts_pulls_down_to_a_429() {
    let rate_limit = Some(RateLimit { spent: 98, ..RateLimit::default() });
    let config = Config { rate_limit, ..Profile::DockerHub.config() };
    let registry = RegistryFixture::with(config).await;
    let (_, token) = registry.signed_in(REPOSITORY, None).await;
    let path = manifest_path("1");
    let send = |method| registry.with_token(method, &path, &token).send();
    let remaining = |answer: &Response| header(answer, "ratelimit-remaining").map(str::to_owned);

    for _ in 0..3 {
        let head = send(Method::HEAD).await.unwrap();
        assert_eq!((head.status().as_u16(), remaining(&head).as_deref()), (200, Some("2;w=3600")));
        assert_eq!(header(&head, "ratelimit-limit"), Some("100;w=3600"));
        assert_eq!(header(&head, "docker-ratelimit-source"), Some("127.0.0.1"));
    }

    for left in ["1;w=3600", "0;w=3600"] {
        let pulled = send(Method::GET).await.unwrap();
        assert_eq!((pulled.status().as_u16(), remaining(&pulled).as_deref()), (200, Some(left)));
    }

    let refused = send(Method::GET).await.unwrap();
    assert_eq!((refused.status().as_u16(), remaining(&refused).as_deref()), (429, Some("0;w=3600")));
    let text = refused.text().await.unwrap();
    assert!(text.contains("TOOMANYREQUESTS") && text.contains("https://www.docker.com/increase-rate-limit"), "{text}");

    // HEAD requests and missing manifests are not counted, and authenticated clients have a separate budget.
    assert_eq!(send(Method::HEAD).await.unwrap().status(), 200);
    let missing = registry.with_token(Method::GET, &manifest_path("none"), &token).send().await.unwrap();
    assert_eq!(missing.status(), 404);

    let (_, token) = registry.signed_in(REPOSITORY, USER).await;
    let pulled = registry.with_token(Method::GET, &path, &token).send().await.unwrap();
    assert_eq!(header(&pulled, "ratelimit-remaining"), Some("101;w=3600"));
    // The counters include the refused request.
    assert_eq!(registry.upstream.counters().of_key(Kind::ManifestGet, "library/demo:1"), 4);
}

#[tokio::test]
async fn docker_hub_counts_an_index_and_its_image_as_one_pull() {
    let rate_limit = Some(RateLimit { spent: 99, ..RateLimit::default() });
    let registry = RegistryFixture::with(Config { rate_limit, auth: Auth::None, ..Profile::DockerHub.config() }).await;
    let index = Index::of_platforms(2, &[("linux", "amd64")], &[10]);
    registry.upstream.push(REPOSITORY, "2", &index);

    assert_eq!(registry.get(&manifest_path("2")).await.status(), 200);
    assert_eq!(registry.get(&manifest_path(index.images()[0].digest())).await.status(), 200);
    assert_eq!(registry.get(&manifest_path("2")).await.status(), 429);
}

#[tokio::test]
async fn docker_hub_serves_verified_publishers_and_blobs_beyond_its_limit() {
    let config = Config { rate_limit: Some(RateLimit::used_up()), ..Profile::DockerHub.config() };
    let registry = RegistryFixture::with(config).await;
    registry.upstream.push("pytorch/pytorch", "1", &registry.image);

    let (_, token) = registry.signed_in(REPOSITORY, USER).await;
    assert_eq!(registry.with_token(Method::GET, &manifest_path("1"), &token).send().await.unwrap().status(), 429);
    assert_eq!(registry.with_token(Method::GET, &registry.layer_path(), &token).send().await.unwrap().status(), 307);

    let (_, token) = registry.signed_in("pytorch/pytorch", USER).await;
    let exempt = registry.with_token(Method::GET, "/v2/pytorch/pytorch/manifests/1", &token).send().await.unwrap();
    assert_eq!((exempt.status().as_u16(), header(&exempt, "ratelimit-remaining")), (200, None));
}

#[tokio::test]
async fn docker_hub_treats_missing_as_private_and_accepts_forms() {
    let registry = start_registry(Profile::DockerHub).await;
    let (_, token) = registry.signed_in("library/none", None).await;
    let refused = registry.with_token(Method::GET, "/v2/library/none/manifests/1", &token).send().await.unwrap();
    assert_eq!(refused.status(), 401);
    assert!(header(&refused, "www-authenticate").unwrap().contains("error=\"insufficient_scope\""));
    let form = "grant_type=password&client_id=c&service=registry.docker.io&username=user&password=secret\
                &scope=repository:library/demo:pull";
    let answer = registry.request(Method::POST, "/token").body(form).send().await.unwrap();
    let answer: Value = serde_json::from_slice(&answer.bytes().await.unwrap()).unwrap();
    let token = answer["access_token"].as_str().unwrap();
    assert_eq!(registry.with_token(Method::GET, &manifest_path("1"), token).send().await.unwrap().status(), 200);
    assert_eq!(registry.upstream.counters().of_key(Kind::Token, "repository:library/demo:pull"), 1);
    let wrong = registry.request(Method::POST, "/token").body(form.replace("secret", "wrong")).send().await.unwrap();
    assert_eq!(wrong.status(), 401);
}

#[tokio::test]
async fn quay_challenges_with_a_web_page() {
    let ping = start_registry(Profile::Quay).await.get("/v2/").await;
    assert_eq!(header(&ping, "content-type"), Some("text/html; charset=utf-8"));
}

#[tokio::test]
async fn quay_omits_the_media_type_and_has_opaque_etags() {
    let registry = start_registry(Profile::Quay).await;
    registry.upstream.set_auth(Auth::None);
    let recipe = Recipe { repository: "a/b".into(), tag: "1".into(), seed: 1, layers: vec![10], tar: false };
    let image = registry.upstream.create_image(recipe).await;
    let manifest = registry.get("/v2/a/b/manifests/1").await;
    assert_eq!(header(&manifest, "content-type"), Some("application/vnd.oci.image.manifest.v1+json"));
    let etag = header(&manifest, "etag").unwrap().to_owned();
    assert!(!etag.contains(&image.digest["sha256:".len()..]), "{etag}");
    let body: Value = serde_json::from_slice(&manifest.bytes().await.unwrap()).unwrap();
    assert_eq!((body.get("mediaType"), &body["schemaVersion"]), (None, &2.into()));
    let again =
        registry.request(Method::GET, "/v2/a/b/manifests/1").header("if-none-match", etag).send().await.unwrap();
    assert_eq!(again.status(), 304);
}

#[tokio::test]
async fn ghcr_checks_accept_and_refuses_at_its_token_endpoint() {
    let registry = start_registry(Profile::Ghcr).await;
    assert_eq!(registry.request_token_by_challenge("library/none", None).await.status(), 403);
    assert_eq!(registry.request_token_by_challenge("library/none", USER).await.status(), 403);
    let (_, token) = registry.signed_in(REPOSITORY, None).await;
    let send = |accept: &'static str| {
        registry.with_token(Method::GET, &manifest_path("1"), &token).header("accept", accept).send()
    };
    let refused = send("application/vnd.docker.distribution.manifest.v2+json").await.unwrap();
    assert_eq!(refused.status(), 404);
    assert!(refused.text().await.unwrap().contains("MANIFEST_UNKNOWN"));
    assert_eq!(send("application/vnd.oci.image.manifest.v1+json").await.unwrap().status(), 200);
    // A personal token has to be exchanged first.
    assert_eq!(registry.with_token(Method::GET, &manifest_path("1"), "ghp_secret").send().await.unwrap().status(), 403);
    registry.upstream.revoke_tokens();
    assert_eq!(send("*/*").await.unwrap().status(), 401);
    // Its token endpoint does not accept forms.
    assert_eq!(registry.request(Method::POST, "/token").send().await.unwrap().status(), 405);
}

#[tokio::test]
async fn ghcr_limits_one_namespace_and_has_no_referrers() {
    let registry = start_registry(Profile::Ghcr).await;
    registry.upstream.set_auth(Auth::None);
    registry.upstream.push("aquasecurity-fans/trivy-db", "1", &registry.image);

    let limited = error(registry.request(Method::GET, "/v2/aquasecurity/trivy-db/manifests/1")).await;
    assert_eq!(limited, "429 TOOMANYREQUESTS retry-after: 742.5µs, allowed: 44000/minute");
    assert_eq!(registry.get("/v2/aquasecurity-fans/trivy-db/manifests/1").await.status(), 200);
    assert_eq!(registry.get(&format!("/v2/{REPOSITORY}/referrers/{}", registry.image.digest())).await.status(), 404);
}

#[tokio::test]
async fn kubernetes_redirects_even_what_is_missing() {
    let registry = start_registry(Profile::Kubernetes).await;
    let missing_blob = blob_path(&format!("sha256:{}", "0".repeat(64)));
    for (path, status) in
        [(manifest_path("1"), 200), (manifest_path("none"), 404), (registry.layer_path(), 200), (missing_blob, 404)]
    {
        for method in [Method::GET, Method::HEAD] {
            let redirect = registry.request(method.clone(), &path).send().await.unwrap();
            assert_eq!(redirect.status(), 307, "{method} {path}");

            let location = header(&redirect, "location").unwrap();
            assert!(location.starts_with(&registry.upstream.cdn_url()), "{location}");
            assert_eq!(registry.client.request(method, location).send().await.unwrap().status(), status, "{path}");
        }
    }

    assert_eq!(registry.get(&format!("/v2/{REPOSITORY}/referrers/{}", registry.image.digest())).await.status(), 404);
}

#[tokio::test]
async fn google_lists_all_tags_and_manifests_at_once() {
    let registry = start_registry(Profile::Google).await;
    registry.upstream.set_auth(Auth::None);
    let index = Index::of_platforms(2, &[("linux", "amd64")], &[10]);
    registry.upstream.push(REPOSITORY, "2", &index);

    let list = registry.get(&format!("/v2/{REPOSITORY}/tags/list?n=1")).await;
    assert_eq!(header(&list, "link"), None);

    let list = json(list).await;
    assert_eq!(list["tags"], serde_json::json!(["1", "2"]));
    assert_eq!(list["manifest"][index.digest()]["tag"], serde_json::json!(["2"]));
    assert_eq!(list["manifest"][index.images()[0].digest()]["tag"], serde_json::json!([]));
}

#[tokio::test]
async fn the_private_ecr_explains_its_refusals() {
    let registry = start_registry(Profile::Ecr).await;
    let tags = format!("/v2/{REPOSITORY}/tags/list");
    let get = |path: &str, password| registry.request(Method::GET, path).basic_auth("user", Some(password));
    assert!(header(&registry.get(&tags).await, "www-authenticate").unwrap().starts_with("Basic "));
    assert_eq!(get(&manifest_path("1"), "secret").send().await.unwrap().status(), 200);

    let denied = error(get(&tags, "secret")).await;
    assert!(denied.starts_with("403 DENIED") && denied.contains("ecr:ListImages"), "{denied}");
    let expired = error(get(&manifest_path("1"), "outdated")).await;
    assert!(expired.starts_with("403 DENIED Your authorization token has expired"), "{expired}");
    let missing = error(get("/v2/library/none/manifests/1", "secret")).await;
    assert!(missing.starts_with("404 NAME_UNKNOWN"), "{missing}");
}

#[tokio::test]
async fn chainguard_forbids_other_repositories_and_explains_an_expired_token() {
    let registry = start_registry(Profile::Chainguard).await;
    let (_, token) = registry.signed_in("library/none", USER).await;
    let forbidden = error(registry.with_token(Method::GET, "/v2/library/none/manifests/1", &token)).await;
    assert!(forbidden.starts_with("403 FORBIDDEN"), "{forbidden}");

    let request = registry.request(Method::GET, "/token?service=cgr.dev&scope=repository:library/demo:pull");
    let expired = error(request.basic_auth("user", Some("outdated"))).await;
    assert!(expired.starts_with("400 BAD_REQUEST") && expired.contains("keys have expired"), "{expired}");
}

#[tokio::test]
async fn the_public_ecr_limits_pulls_per_second_and_has_no_etags() {
    // The window is an hour, so that it does not end during the test.
    let mut config = Profile::EcrPublic.config();
    let limit = config.rate_limit.as_mut().unwrap();
    assert_eq!((limit.window_seconds, limit.anonymous, limit.signed_in), (1, 1, 10));
    limit.window_seconds = 3600;
    let registry = RegistryFixture::with(config).await;
    let (_, token) = registry.signed_in(REPOSITORY, None).await;
    let pull = || registry.with_token(Method::GET, &manifest_path("1"), &token).send();
    let pulled = pull().await.unwrap();
    assert_eq!((pulled.status().as_u16(), header(&pulled, "etag")), (200, None));
    assert_eq!(header(&pulled, "ratelimit-limit"), None);
    let refused = pull().await.unwrap();
    assert_eq!(refused.status(), 429);
    let text = refused.text().await.unwrap();
    assert!(text.contains("TOOMANYREQUESTS") && text.contains("Rate exceeded"), "{text}");
}

#[tokio::test]
async fn acr_issues_tokens_to_get_requests_only() {
    let registry = start_registry(Profile::Acr).await;
    let form = "grant_type=password&service=registry.azurecr.io&username=user&password=secret\
                &scope=repository:library/demo:pull";
    assert_eq!(registry.request(Method::POST, "/oauth2/token").body(form).send().await.unwrap().status(), 400);
    assert_eq!(registry.request_token_by_challenge(REPOSITORY, USER).await.status(), 200);
    assert_eq!(registry.upstream.counters().of_key(Kind::Token, "repository:library/demo:pull"), 2);
}

#[tokio::test]
async fn harbor_has_projects_and_answers_head_only_for_cached_blobs() {
    let registry = start_registry(Profile::Harbor).await;
    registry.upstream.set_auth(Auth::None);
    assert_eq!(registry.get("/v2/library/demo/manifests/1").await.status(), 404);
    assert_eq!(registry.get("/v2/proxy/library/demo/manifests/1").await.status(), 200);
    let moved = registry.get("/v2/proxy/demo/manifests/1").await;
    assert_eq!(
        (moved.status().as_u16(), header(&moved, "location")),
        (301, Some("/v2/proxy/library/demo/manifests/1"))
    );
    let blob = format!("/v2/proxy/library/demo/blobs/{}", registry.layer().digest());
    assert_eq!(registry.head(&blob).await.status(), 404);
    assert_eq!(registry.get(&blob).await.status(), 200);
    assert_eq!(registry.head(&blob).await.status(), 200);
    let counters = registry.upstream.counters();
    assert_eq!(counters.of_key(Kind::ManifestGet, "proxy/demo:1"), 1);
    assert_eq!(counters.of_key(Kind::ManifestGet, "proxy/library/demo:1"), 1);
}
