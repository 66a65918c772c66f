//! Authentication: Basic, and the token flow with its variants.

use reqwest::{Method, Response};
use roadstead_synthetic::registry::{Auth, Config, Counters, Credentials, Kind, TokenAuth, TokenField, TokenRefusal};
use serde_json::Value;

use crate::registry_fixture::{REPOSITORY, RegistryFixture, header, manifest_path};

const SCOPE: &str = "repository:library/demo:pull";

async fn start_registry(auth: TokenAuth) -> RegistryFixture {
    RegistryFixture::with(Config { auth: Auth::Token(auth), ..Config::default() }).await
}

fn private() -> TokenAuth {
    TokenAuth {
        credentials: Some(Credentials::new("user", "secret")),
        private: [REPOSITORY.to_owned()].into(),
        ..TokenAuth::default()
    }
}

impl RegistryFixture {
    async fn request_token(&self, scope: &str, credentials: Option<(&str, &str)>) -> Response {
        let request = self.request(Method::GET, &format!("/token?service=synthetic&scope={scope}"));
        match credentials {
            Some((user, password)) => request.basic_auth(user, Some(password)),
            None => request,
        }
        .send()
        .await
        .unwrap()
    }

    async fn token(&self, scope: &str, credentials: Option<(&str, &str)>) -> String {
        let answer = self.request_token(scope, credentials).await.bytes().await.unwrap();
        let answer: Value = serde_json::from_slice(&answer).unwrap();
        answer["token"].as_str().unwrap().to_owned()
    }

    async fn get_with(&self, token: &str) -> Response {
        self.request(Method::GET, &manifest_path("1")).bearer_auth(token).send().await.unwrap()
    }
}

#[tokio::test]
async fn basic_authentication_is_required_for_every_request() {
    let auth = Auth::Basic(Credentials::new("user", "secret"));
    let registry = RegistryFixture::with(Config { auth, ..Config::default() }).await;
    let refused = registry.get("/v2/").await;
    assert_eq!(refused.status(), 401);
    assert_eq!(header(&refused, "www-authenticate"), Some("Basic realm=\"synthetic\""));
    for (password, status) in [("wrong", 401), ("secret", 200)] {
        let request = registry.request(Method::GET, &manifest_path("1")).basic_auth("user", Some(password));
        assert_eq!(request.send().await.unwrap().status(), status);
    }
}

#[tokio::test]
async fn the_challenge_leads_to_a_token_for_the_repository() {
    let registry = start_registry(TokenAuth::default()).await;
    let url = registry.upstream.url();
    let ping = registry.get("/v2/").await;
    assert_eq!(ping.status(), 401);
    let expected = format!("Bearer realm=\"{url}/token\",service=\"synthetic\"");
    assert_eq!(header(&ping, "www-authenticate"), Some(expected.as_str()));
    let refused = registry.get(&manifest_path("1")).await;
    let expected = format!("{expected},scope=\"{SCOPE}\"");
    assert_eq!(header(&refused, "www-authenticate"), Some(expected.as_str()));
    let token = registry.token(SCOPE, None).await;
    assert_eq!(registry.get_with(&token).await.status(), 200);
    assert_eq!(registry.upstream.counters().of_key(Kind::Token, SCOPE), 1);
}

#[tokio::test]
async fn a_token_for_another_repository_is_insufficient() {
    let registry = start_registry(TokenAuth::default()).await;
    let token = registry.token("repository:other:pull", None).await;
    let refused = registry.get_with(&token).await;
    assert_eq!(refused.status(), 401);
    assert!(header(&refused, "www-authenticate").unwrap().ends_with(",error=\"insufficient_scope\""));
    let refused = registry.get_with("made-up").await;
    assert!(header(&refused, "www-authenticate").unwrap().ends_with(",error=\"invalid_token\""));
}

#[tokio::test]
async fn a_private_repository_requires_credentials() {
    let registry = start_registry(private()).await;
    let anonymous = registry.token(SCOPE, None).await;
    assert_eq!(registry.get_with(&anonymous).await.status(), 401);
    let token = registry.token(SCOPE, Some(("user", "secret"))).await;
    assert_eq!(registry.get_with(&token).await.status(), 200);
    assert_eq!(registry.request_token(SCOPE, Some(("user", "wrong"))).await.status(), 401);
    // Other repositories remain public.
    registry.upstream.push("open", "1", &registry.image);
    let token = registry.token("repository:open:pull", None).await;
    let request = registry.request(Method::GET, "/v2/open/manifests/1").bearer_auth(token);
    assert_eq!(request.send().await.unwrap().status(), 200);
}

#[tokio::test]
async fn some_token_endpoints_refuse_a_scope_directly() {
    for (refusal, status) in [(TokenRefusal::Unauthorized, 401), (TokenRefusal::Forbidden, 403)] {
        let registry = start_registry(TokenAuth { refusal, ..private() }).await;
        assert_eq!(registry.request_token(SCOPE, None).await.status(), status);
        assert_eq!(registry.request_token(SCOPE, Some(("user", "secret"))).await.status(), 200);
    }
    let registry = start_registry(TokenAuth { anonymous: false, ..private() }).await;
    assert_eq!(registry.request_token("repository:open:pull", None).await.status(), 401);
}

#[tokio::test]
async fn the_service_must_match_the_challenge() {
    let registry = start_registry(TokenAuth::default()).await;
    assert_eq!(registry.get(&format!("/token?service=other&scope={SCOPE}")).await.status(), 400);
    assert_eq!(registry.get(&format!("/token?scope={SCOPE}")).await.status(), 400);
}

#[tokio::test]
async fn tokens_expire_and_are_revoked() {
    let registry = start_registry(TokenAuth { expires_in: Some(0), ..TokenAuth::default() }).await;
    let expired = registry.token(SCOPE, None).await;
    assert_eq!(registry.get_with(&expired).await.status(), 401);
    registry.upstream.set_auth(Auth::Token(TokenAuth::default()));
    let token = registry.token(SCOPE, None).await;
    assert_eq!(registry.get_with(&token).await.status(), 200);
    registry.upstream.revoke_tokens();
    assert_eq!(registry.get_with(&token).await.status(), 401);
}

#[tokio::test]
async fn the_fields_of_the_token_answer_are_configurable() {
    for (field, expires_in, keys) in [
        (TokenField::Both, Some(300), vec!["access_token", "expires_in", "token"]),
        (TokenField::Token, None, vec!["token"]),
        (TokenField::AccessToken, None, vec!["access_token"]),
    ] {
        let registry = start_registry(TokenAuth { field, expires_in, ..TokenAuth::default() }).await;
        let answer = registry.request_token(SCOPE, None).await.bytes().await.unwrap();
        let answer: Value = serde_json::from_slice(&answer).unwrap();
        assert_eq!(answer.as_object().unwrap().keys().collect::<Vec<_>>(), keys);
    }
}

#[tokio::test]
async fn a_token_for_the_placeholder_scope_is_insufficient() {
    let scope = "repository:user/image:pull";
    let registry = start_registry(TokenAuth { challenge_scope: Some(scope.into()), ..TokenAuth::default() }).await;
    let refused = registry.get(&manifest_path("1")).await;
    assert!(header(&refused, "www-authenticate").unwrap().ends_with(&format!(",scope=\"{scope}\"")));
    let placeholder = registry.token(scope, None).await;
    assert_eq!(registry.get_with(&placeholder).await.status(), 401);
    let own = registry.token(SCOPE, None).await;
    assert_eq!(registry.get_with(&own).await.status(), 200);
}

#[tokio::test]
async fn secrets_are_not_recorded() {
    let registry = start_registry(private()).await;
    let token = registry.token(SCOPE, Some(("user", "secret"))).await;
    registry.get_with(&token).await;
    let counters: Counters = registry.upstream.counters();
    assert_eq!(counters.last(Kind::Token).unwrap().authorization.as_deref(), Some("Basic"));
    assert_eq!(counters.last(Kind::ManifestGet).unwrap().authorization.as_deref(), Some("Bearer"));
    assert!(!format!("{counters:?}").contains(&token));
}

#[tokio::test]
async fn the_token_endpoint_may_be_at_another_host() {
    let registry = start_registry(TokenAuth { realm_host: Some("localhost".into()), ..TokenAuth::default() }).await;
    let refused = registry.get("/v2/").await;
    let expected = format!("realm=\"http://localhost:{}/token\"", registry.upstream.addr().port());
    assert!(header(&refused, "www-authenticate").unwrap().contains(&expected));
}
