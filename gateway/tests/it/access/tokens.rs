//! Authentication as docker does it: a challenge, a token for a password, a pull with the token.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::{Method, Response};
use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::registry::{GroupId, GroupRef, RegistryId, TokenId};
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::metadata::command::{Command, CreateRegistry, CreateToken, UpdateRegistry};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{Consistency, TokensQuery};
use roadstead_proto::metadata::{MetaStore as _, MetaStoreExt as _};
use roadstead_proto::time::Timestamp;
use roadstead_synthetic::image::Image;
use serde_json::Value;

use crate::support::gateway::{GatewayFixture, blob, client, eventually, manifest};

const PULL: &str = "repository:virtual_registries/container/1/a/b:pull";

/// A gateway that requires tokens, with an image at `a/b:x`.
async fn closed() -> (GatewayFixture, Image) {
    let gateway = GatewayFixture::closed().await;
    let image = Image::builder(1).layers(&[1000]).build();
    gateway.upstream().push("a/b", "x", &image);
    (gateway, image)
}

async fn token(gateway: &GatewayFixture, group: u64, text: &str) -> TokenId {
    token_until(gateway, group, text, None).await
}

async fn token_until(gateway: &GatewayFixture, group: u64, text: &str, expires_at: Option<Timestamp>) -> TokenId {
    let create = CreateToken {
        check: None,
        all_groups: false,
        name: text.parse().unwrap(),
        hash: TokenHash::of(text),
        group: GroupId(group),
        role: Role::Reader,
        expires_at,
    };
    let Outcome::TokenCreated(id) = gateway.meta.propose(Command::CreateToken(create)).await.unwrap() else {
        panic!("no token")
    };
    id
}

/// Creates a second group with a registry.
async fn another_group(gateway: &GatewayFixture) -> GroupId {
    let create = CreateRegistry {
        group: "platform/other".parse::<GroupRef>().unwrap(),
        create_group: true,
        name: "theirs".parse().unwrap(),
        description: None,
        at_most: 10,
        auto_upstreams: false,
    };
    let Outcome::RegistryCreated { group, .. } = gateway.meta.propose(Command::CreateRegistry(create)).await.unwrap()
    else {
        panic!("no registry")
    };
    group
}

async fn login(gateway: &GatewayFixture, password: Option<&str>, query: &str) -> Response {
    let url = format!("{}/jwt/auth?service=dependency_proxy&account=x&{query}", gateway.base());
    let basic = password.map(|password| format!("Basic {}", STANDARD.encode(format!("anybody:{password}"))));
    let headers: Vec<(&str, &str)> = basic.iter().map(|basic| ("authorization", basic.as_str())).collect();
    gateway.send(Method::GET, &url, &headers).await.unwrap()
}

async fn json(response: Response) -> Value {
    serde_json::from_slice(&response.bytes().await.unwrap()).unwrap()
}

/// Exchanges a password for a JWT, once the gateway has received the configuration.
async fn jwt(gateway: &GatewayFixture, password: Option<&str>, query: &str) -> String {
    let is_known = async || login(gateway, password, query).await.status().is_success();
    eventually("the gateway signs a token", is_known).await;
    let answer: Value = json(login(gateway, password, query).await).await;
    assert_eq!(answer["token"], answer["access_token"]);
    assert_eq!(answer["expires_in"], 300);
    assert!(answer["issued_at"].as_str().unwrap().ends_with('Z'));
    answer["token"].as_str().unwrap().to_owned()
}

async fn status(gateway: &GatewayFixture, path: &str, jwt: &str) -> u16 {
    let bearer = format!("Bearer {jwt}");
    gateway.request(Method::GET, path, &[("authorization", &bearer)]).await.status.as_u16()
}

#[tokio::test]
async fn the_challenge_leads_to_a_token_for_pulls() {
    let (gateway, image) = closed().await;
    token(&gateway, 1, "rst_ci").await;
    let refused = gateway.send(Method::GET, &gateway.url(&manifest("a/b", "x")), &[]).await.unwrap();
    let challenge = refused.headers()["www-authenticate"].to_str().unwrap().to_owned();
    assert_eq!(
        challenge,
        format!(r#"Bearer realm="{}/jwt/auth",service="dependency_proxy",scope="{PULL}""#, gateway.base())
    );
    let jwt = jwt(&gateway, Some("rst_ci"), &format!("scope={PULL}")).await;
    assert!(!jwt.contains("rst_"));
    let bearer = format!("Bearer {jwt}");
    let pulled = gateway.request(Method::GET, &manifest("a/b", "x"), &[("authorization", &bearer)]).await;
    assert_eq!(pulled.digest(), image.digest());
    // `docker login` ends with the ping.
    let ping = format!("{}/v2/", gateway.base());
    assert_eq!(gateway.send(Method::GET, &ping, &[("authorization", &bearer)]).await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_token_is_valid_for_its_scope() {
    let (gateway, _) = closed().await;
    token(&gateway, 1, "rst_ci").await;
    gateway.upstream().push("other", "x", &Image::builder(2).layers(&[10]).build());
    let narrow = jwt(&gateway, Some("rst_ci"), &format!("scope={PULL}")).await;
    assert_eq!(status(&gateway, &manifest("a/b", "x"), &narrow).await, 200);
    let bearer = format!("Bearer {narrow}");
    let refused = gateway.send(Method::GET, &gateway.url(&manifest("other", "x")), &[("authorization", &bearer)]).await;
    let refused = refused.unwrap();
    assert_eq!(refused.status(), 401);
    let challenge = refused.headers()["www-authenticate"].to_str().unwrap().to_owned();
    assert!(challenge.ends_with(r#"container/1/other:pull",error="insufficient_scope""#), "{challenge}");
    // Several parameters, and several scopes in one parameter.
    let both = format!("scope=repository:x:pull&scope={PULL}%20repository:virtual_registries/container/1/other:pull");
    let wide = jwt(&gateway, Some("rst_ci"), &both).await;
    for path in [manifest("a/b", "x"), manifest("other", "x")] {
        assert_eq!(status(&gateway, &path, &wide).await, 200, "{path}");
    }
}

#[tokio::test]
async fn registries_of_other_groups_look_like_missing_ones() {
    let (gateway, _) = closed().await;
    let group = another_group(&gateway).await;
    token(&gateway, group.0, "rst_foreign").await;
    let foreign = jwt(&gateway, Some("rst_foreign"), &format!("scope={PULL}")).await;
    let missing = gateway.url(&manifest("a/b", "x")).replace("container/1/", "container/99/");
    let bearer = format!("Bearer {foreign}");
    let sent = [("authorization", &*bearer), ("x-request-id", "the-same")];
    let other_group = gateway.send(Method::GET, &gateway.url(&manifest("a/b", "x")), &sent).await;
    let missing = gateway.send(Method::GET, &missing, &sent).await;
    let other_group = other_group.unwrap();
    let missing = missing.unwrap();
    assert_eq!((other_group.status().as_u16(), missing.status().as_u16()), (404, 404));
    assert_eq!(other_group.text().await.unwrap(), missing.text().await.unwrap(), "nothing tells them apart");
}

#[tokio::test]
async fn revoking_a_token_invalidates_its_pull_tokens() {
    let (gateway, _) = closed().await;
    let id = token(&gateway, 1, "rst_ci").await;
    let jwt = jwt(&gateway, Some("rst_ci"), &format!("scope={PULL}")).await;
    assert_eq!(status(&gateway, &manifest("a/b", "x"), &jwt).await, 200);
    gateway.meta.propose(Command::RevokeToken(id)).await.unwrap();
    let revoked = async || status(&gateway, &manifest("a/b", "x"), &jwt).await == 401;
    eventually("the gateway has received the change", revoked).await;
    assert_eq!(login(&gateway, Some("rst_ci"), "").await.status(), 401);
}

#[tokio::test]
async fn revoking_a_token_ends_its_running_downloads() {
    let (gateway, _) = closed().await;
    // Too large for the buffers between the gateway and a client that does not read.
    let image = Image::builder(2).layers(&[32 << 20]).build();
    gateway.upstream().push("a/b", "large", &image);
    let revoked = token(&gateway, 1, "rst_revoked").await;
    let kept = "rst_kept";
    token(&gateway, 1, kept).await;
    let is_known = async || login(&gateway, Some(kept), "").await.status().is_success();
    eventually("the gateway knows the tokens", is_known).await;

    let download = async |token: &str| {
        let url = gateway.url(&blob("a/b", image.layers()[0].digest()));
        let response = gateway.send(Method::GET, &url, &[("authorization", &format!("Bearer {token}"))]).await.unwrap();
        assert_eq!(response.status(), 200);
        response
    };
    let of_revoked = download("rst_revoked").await;
    let of_kept = download(kept).await;

    gateway.meta.propose(Command::RevokeToken(revoked)).await.unwrap();
    let is_refused = async || login(&gateway, Some("rst_revoked"), "").await.status() == 401;
    eventually("the gateway has received the change", is_refused).await;

    assert!(of_revoked.bytes().await.is_err(), "the download is aborted");
    assert_eq!(of_kept.bytes().await.unwrap().len(), 32 << 20);
}

#[tokio::test]
async fn a_pull_token_is_valid_for_five_minutes() {
    let (gateway, _) = closed().await;
    token(&gateway, 1, "rst_ci").await;
    let jwt = jwt(&gateway, Some("rst_ci"), &format!("scope={PULL}")).await;
    gateway.clock.advance(std::time::Duration::from_secs(299));
    assert_eq!(status(&gateway, &manifest("a/b", "x"), &jwt).await, 200);
    gateway.clock.advance(std::time::Duration::from_secs(1));
    assert_eq!(status(&gateway, &manifest("a/b", "x"), &jwt).await, 401);
}

#[tokio::test]
async fn an_anonymous_token_is_valid_for_open_registries() {
    let (gateway, image) = closed().await;
    let anonymous = jwt(&gateway, None, &format!("scope={PULL}")).await;
    assert_eq!(status(&gateway, &manifest("a/b", "x"), &anonymous).await, 401);
    let open = UpdateRegistry { anonymous_pull: Some(true), ..UpdateRegistry::of(RegistryId(1)) };
    gateway.meta.propose(Command::UpdateRegistry(open)).await.unwrap();
    let is_open = async || status(&gateway, &manifest("a/b", "x"), &anonymous).await == 200;
    eventually("the registry is open", is_open).await;
    // Pulls also work without a token, but the ping still answers with a challenge.
    assert_eq!(gateway.get(&manifest("a/b", "x")).await.digest(), image.digest());
    let ping = format!("{}/v2/", gateway.base());
    assert_eq!(gateway.send(Method::GET, &ping, &[]).await.unwrap().status(), 401);
}

#[tokio::test]
async fn a_pull_token_expires_with_its_access_token() {
    let (gateway, _) = closed().await;
    let end = gateway.clock.now().after(Duration::from_secs(100));
    token_until(&gateway, 1, "rst_ci", Some(end)).await;
    let is_known = async || login(&gateway, Some("rst_ci"), "").await.status().is_success();
    eventually("the gateway signs a token", is_known).await;
    let answer = json(login(&gateway, Some("rst_ci"), "").await).await;
    assert_eq!(answer["expires_in"], 100);
}

/// A TLS proxy sends the original scheme and host, so that docker does not request its token over `http`.
#[tokio::test]
async fn the_challenge_uses_the_address_that_a_trusted_proxy_reports() {
    let (gateway, _) = closed().await;
    let claims = [("x-forwarded-proto", "https"), ("x-forwarded-host", "images.example")];
    let realm = async |gateway: &GatewayFixture, headers: &[(&str, &str)]| {
        let refused = gateway.send(Method::GET, &format!("{}/v2/", gateway.base()), headers).await.unwrap();
        let challenge = refused.headers()["www-authenticate"].to_str().unwrap().to_owned();
        challenge.split('"').nth(1).unwrap().to_owned()
    };
    assert_eq!(realm(&gateway, &claims).await, format!("{}/jwt/auth", gateway.base()), "the header is not trusted");
    let gateway = gateway.behind(&["127.0.0.0/8"]).await;
    assert_eq!(realm(&gateway, &claims).await, "https://images.example/jwt/auth");
    let host = gateway.base().replace("http://", "");
    assert_eq!(realm(&gateway, &claims[..1]).await, format!("https://{host}/jwt/auth"));
    let odd = [("x-forwarded-proto", "gopher"), ("x-forwarded-host", "a\",error=\"x")];
    assert_eq!(realm(&gateway, &odd).await, format!("http://{host}/jwt/auth"));
}

#[tokio::test]
async fn wrong_passwords_are_refused_and_forms_are_accepted() {
    let (gateway, _) = closed().await;
    token(&gateway, 1, "rst_ci").await;
    let good = jwt(&gateway, Some("rst_ci"), "").await;

    for password in ["rst_other", "", "eyJhbGciOiJub25lIn0.e30.", "glcbt-1", &good] {
        let refused = login(&gateway, Some(password), "").await;
        assert_eq!(refused.status(), 401, "{password}");
        let body: Value = json(refused).await;
        assert_eq!(body["errors"][0]["code"], "UNAUTHORIZED");
        assert!(body["details"].as_str().unwrap().contains("token"));
    }

    let form = |body: &str| {
        let request = client().post(format!("{}/jwt/auth", gateway.base()));
        request.header("content-type", "application/x-www-form-urlencoded").body(body.to_owned()).send()
    };
    let answer = form(&format!("grant_type=password&username=x&password=rst_ci&service=s&scope={PULL}")).await.unwrap();
    let answer: Value = json(answer).await;
    assert_eq!(status(&gateway, &manifest("a/b", "x"), answer["access_token"].as_str().unwrap()).await, 200);

    assert_eq!(form("grant_type=refresh_token&refresh_token=x").await.unwrap().status(), 400);
    assert_eq!(form("grant_type=password&username=x&password=wrong").await.unwrap().status(), 401);
    let long = format!("grant_type=password&password={}", "x".repeat(300_000));
    assert_eq!(form(&long).await.unwrap().status(), 413);

    let put = client().put(format!("{}/jwt/auth", gateway.base())).send().await.unwrap();
    assert_eq!(put.status(), 405);
}

#[tokio::test]
async fn the_last_use_of_a_token_is_recorded() {
    let (gateway, _) = closed().await;
    let id = token(&gateway, 1, "rst_ci").await;
    gateway.clock.advance(std::time::Duration::from_secs(50));
    jwt(&gateway, Some("rst_ci"), "").await;
    wait_until_recorded(&gateway, id).await;
    // The use is also recorded if the password is sent with the pull itself, as containerd does.
    gateway.clock.advance(std::time::Duration::from_secs(50));
    assert_eq!(status(&gateway, &manifest("a/b", "x"), "rst_ci").await, 200);
    wait_until_recorded(&gateway, id).await;
}

/// Waits until the current time is recorded as the last use of the token.
async fn wait_until_recorded(gateway: &GatewayFixture, id: roadstead_proto::configuration::registry::TokenId) {
    let now = gateway.clock.now();
    let wait_until_recorded = async || {
        let tokens = gateway.meta.query(&TokensQuery(None), Consistency::Local).await.unwrap();
        tokens.iter().any(|view| view.token.id == id && view.last_used_at == Some(now))
    };
    eventually("the last use of the token is recorded", wait_until_recorded).await;
}

#[tokio::test]
async fn a_login_token_is_a_password_for_pulls_until_its_hour_has_passed() {
    let (gateway, _) = closed().await;
    let token_id = token(&gateway, 1, "rst_reader").await;
    let _ = jwt(&gateway, Some("rst_reader"), PULL).await;
    let call = async |method, path: &str, password: &str| {
        let url = format!("{}/api/v1/{path}", gateway.base());
        gateway.send(method, &url, &[("private-token", password)]).await.unwrap()
    };
    let created = call(Method::POST, "login_tokens", "rst_reader").await;
    assert_eq!(created.status(), 201);
    let created = json(created).await;
    let password = created["token"].as_str().unwrap();
    // The API refuses it, so that it cannot be exchanged for another one.
    assert_eq!(call(Method::GET, "whoami", password).await.status(), 401);
    assert_eq!(call(Method::POST, "login_tokens", password).await.status(), 401);

    let pull = jwt(&gateway, Some(password), &format!("scope={PULL}")).await;
    assert_eq!(status(&gateway, &manifest("a/b", "x"), &pull).await, 200);
    assert_eq!(login(&gateway, Some(&pull), "").await.status(), 401, "a token for one image is no password");
    gateway.clock.advance(Duration::from_secs(3599));
    let last = json(login(&gateway, Some(password), &format!("scope={PULL}")).await).await;
    assert_eq!(last["expires_in"], 1);
    let last = last["token"].as_str().unwrap();
    assert_eq!(status(&gateway, &manifest("a/b", "x"), last).await, 200);
    gateway.clock.advance(Duration::from_secs(1));
    assert_eq!(login(&gateway, Some(password), "").await.status(), 401);
    assert_eq!(status(&gateway, &manifest("a/b", "x"), last).await, 401, "it ends with the password");

    let created = json(call(Method::POST, "login_tokens", "rst_reader").await).await;
    gateway.meta.propose(Command::RevokeToken(token_id)).await.unwrap();
    let is_refused = async || login(&gateway, created["token"].as_str(), "").await.status() == 401;
    eventually("the login token is refused with the token that it was created by", is_refused).await;
}

#[tokio::test]
async fn a_client_without_a_token_cannot_tell_whether_a_prefix_exists() {
    let (mut gateway, _) = closed().await;

    for mirror in [Some(RegistryId(1)), None] {
        gateway.mirror = mirror;
        gateway.restart().await;

        for path in ["v2/PREFIX/a/b/manifests/x", "v2/PREFIX/a/b/tags/list", "PREFIX/v2/", "PREFIX/v2/a/b/manifests/x"]
        {
            let mut seen = Vec::new();
            for prefix in ["all", "kingfisher"] {
                let answer = gateway.get_url(&format!("{}/{}", gateway.base(), path.replace("PREFIX", prefix))).await;
                seen.push((
                    answer.status,
                    answer.header("www-authenticate").replace(prefix, "PREFIX"),
                    answer.message(),
                ));
            }
            assert_eq!(seen[0], seen[1], "{path}");
        }
    }
}

#[tokio::test]
async fn the_challenge_for_a_prefix_leads_to_a_token_for_its_registry() {
    let (mut gateway, image) = closed().await;
    gateway.mirror = None;
    gateway.restart().await;
    token(&gateway, 1, "rst_ci").await;

    for path in ["v2/all/a/b/manifests/x", "all/v2/a/b/manifests/x"] {
        let url = format!("{}/{path}", gateway.base());
        let refused = gateway.get_url(&url).await;
        let [_, realm, _, _, _, scope, _] = refused.header("www-authenticate").split('"').collect::<Vec<_>>()[..]
        else {
            panic!("{refused:?}")
        };

        let password = [("authorization", "Bearer rst_ci")];
        let issued = gateway.request_url(Method::GET, &format!("{realm}?scope={scope}"), &password).await;
        let issued: Value = serde_json::from_slice(&issued.body).unwrap();
        let bearer = format!("Bearer {}", issued["token"].as_str().unwrap());
        assert_eq!(
            gateway.request_url(Method::GET, &url, &[("authorization", &bearer)]).await.digest(),
            image.digest()
        );
    }
}
