use std::collections::HashMap;

use async_trait::async_trait;
use futures::StreamExt as _;
use http::{HeaderMap, StatusCode};
use roadstead_base::http_exchange::{ExchangeError, ForbiddenAddress, HttpRequest, HttpResponse};
use roadstead_proto::configuration::upstream::UpstreamUrl;
use serde_json::json;

use super::*;

/// Serves documents by URL.
struct Documents(HashMap<String, String>);

#[async_trait]
impl HttpExchange for Documents {
    async fn check_address(&self, _: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        Ok(())
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        let document = self.0.get(request.url.as_str()).cloned();
        let status = if document.is_some() { StatusCode::OK } else { StatusCode::NOT_FOUND };
        let body = document.unwrap_or_default().into_bytes();
        let chunks: Vec<_> = body.chunks(1000).map(|chunk| Ok(bytes::Bytes::copy_from_slice(chunk))).collect();
        Ok(HttpResponse {
            status,
            headers: HeaderMap::new(),
            remote: None,
            certificate: None,
            body: futures::stream::iter(chunks).boxed(),
        })
    }
}

/// Fetches keys by discovery, with `document` served at `at` and a key set at `keys`.
async fn discovered(issuer: &str, at: &str, document: &serde_json::Value, keys: &str) -> Result<(), String> {
    let documents = [(at, document.to_string()), (keys, r#"{"keys": []}"#.to_owned())];
    let documents = Documents(documents.map(|(url, text)| (url.to_owned(), text)).into());
    let source = KeySource { issuer: issuer.parse().unwrap(), jwks: Jwks::Discovery };
    let fetched = fetch_key_set(&documents, &source).await;
    fetched.map(|_| ()).map_err(|error| error.to_string())
}

#[tokio::test]
async fn discovery_accepts_only_the_configured_issuer_and_a_secure_key_url() {
    const AT: &str = "https://issuer.example/.well-known/openid-configuration";
    const KEYS_AT: &str = "https://issuer.example/keys";
    let configuration = |issuer: &str, keys: &str| json!({"issuer": issuer, "jwks_uri": keys});
    let issuer_url = "https://issuer.example";

    for (issuer, at, document, accepted) in [
        (issuer_url, AT, configuration(issuer_url, KEYS_AT), true),
        ("https://issuer.example/", AT, configuration("https://issuer.example/", KEYS_AT), true),
        (
            "https://issuer.example/a/b/",
            "https://issuer.example/a/b/.well-known/openid-configuration",
            configuration("https://issuer.example/a/b/", KEYS_AT),
            true,
        ),
        (
            "http://cluster",
            "http://cluster/.well-known/openid-configuration",
            configuration("http://cluster", KEYS_AT),
            true,
        ),
        (issuer_url, AT, configuration("https://issuer.example/", KEYS_AT), false),
        (issuer_url, AT, configuration("https://other.example", KEYS_AT), false),
        (issuer_url, AT, configuration(issuer_url, "http://issuer.example/keys"), false),
        (issuer_url, AT, configuration(issuer_url, "file:///etc/passwd"), false),
        (issuer_url, AT, configuration(issuer_url, "https://user:password@issuer.example/keys"), false),
        (issuer_url, AT, json!({"issuer": issuer_url}), false),
        (issuer_url, AT, json!([]), false),
        (issuer_url, "https://issuer.example/elsewhere", configuration(issuer_url, KEYS_AT), false),
    ] {
        let keys = document["jwks_uri"].as_str().unwrap_or(KEYS_AT).to_owned();
        let result = discovered(issuer, at, &document, &keys).await;
        assert_eq!(result.is_ok(), accepted, "{issuer} {document}: {result:?}");
    }
}

#[tokio::test]
async fn a_response_is_limited_in_size() {
    let long = format!(r#"{{"keys": ["{}"]}}"#, "x".repeat(limits::IDENTITY_ANSWER_MAX_BYTES));
    let url = "https://issuer.example/keys";
    let documents = Documents(HashMap::from([(url.to_owned(), long)]));
    let source = KeySource { issuer: url.parse().unwrap(), jwks: Jwks::Url(url.parse().unwrap()) };
    let error = fetch_key_set(&documents, &source).await.map(|_| ()).unwrap_err().to_string();
    assert_eq!(error, "issuer.example sent a response of more than 262144 bytes");
}
