//! An OpenID Connect provider on loopback. It checks the client's secret, the redirect URI and PKCE.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::{HeaderMap, StatusCode};
use rcgen::{KeyPair, PKCS_ED25519, SigningKey as _};
use roadstead_proto::image::digest::encode_hex;
use roadstead_synthetic::content::digest_of;
use serde_json::{Value, json};
use tokio::sync::watch;
use url::form_urlencoded;

pub(super) const CLIENT_ID: &str = "web";
pub(super) const CLIENT_SECRET: &str = "the-secret-of-the-client";
/// The token endpoint never answers a request with this code.
pub(super) const UNANSWERED_CODE: &str = "unanswered";

type Parameters = HashMap<String, String>;

pub(super) struct Issuer {
    pub(super) url: String,
    /// The number of requests with [`UNANSWERED_CODE`].
    pub(super) unanswered: watch::Sender<usize>,
    key: KeyPair,
    /// By code: the authorization request, and the ID token.
    grants: Mutex<HashMap<String, (Parameters, String)>>,
}

impl Issuer {
    pub(super) async fn start() -> Arc<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let keys =
            json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(key.public_key_raw())}]});
        let discovery = json!({
            "issuer": url, "jwks_uri": format!("{url}/keys"),
            "authorization_endpoint": format!("{url}/authorize"), "token_endpoint": format!("{url}/token"),
        });
        let issuer = Arc::new(Self { url, unanswered: watch::Sender::new(0), key, grants: Mutex::default() });
        let router: Router = Router::new()
            .route("/.well-known/openid-configuration", get(move || async move { Json(discovery) }))
            .route("/keys", get(move || async move { Json(keys) }))
            .route("/token", post(token))
            .with_state(Arc::clone(&issuer));
        tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        issuer
    }

    /// An ID token for the client, valid for two minutes. `claims` replace the usual ones.
    pub(super) fn id_token(&self, claims: &Value) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let mut all = json!({"iss": self.url, "aud": CLIENT_ID, "sub": "7", "exp": now + 120});
        all.as_object_mut().unwrap().extend(claims.as_object().unwrap().clone());
        let parts = [json!({"alg": "EdDSA"}), all].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let signed = parts.join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.key.sign(signed.as_bytes()).unwrap()))
    }

    /// Signs a person in. Takes the address that the browser was sent to, and returns the path and query that it is sent back to.
    pub(super) fn authorize(&self, address: &str, mut claims: Value) -> String {
        let request = parameters(address.strip_prefix(&format!("{}/authorize?", self.url)).unwrap());
        assert_eq!(request["client_id"], CLIENT_ID);
        assert_eq!(request["code_challenge_method"], "S256");
        claims.as_object_mut().unwrap().entry("nonce").or_insert_with(|| json!(request["nonce"]));
        let code = format!("code-{}", request["state"]);
        let path = url::Url::parse(&request["redirect_uri"]).unwrap().path().to_owned();
        let target = format!("{path}?state={}&code={code}", request["state"]);
        self.grants.lock().unwrap().insert(code, (request, self.id_token(&claims)));
        target
    }
}

fn parameters(encoded: &str) -> Parameters {
    form_urlencoded::parse(encoded.as_bytes()).into_owned().collect()
}

async fn token(State(issuer): State<Arc<Issuer>>, headers: HeaderMap, form: String) -> (StatusCode, Json<Value>) {
    let expected = format!("Basic {}", STANDARD.encode(format!("{CLIENT_ID}:{CLIENT_SECRET}")));
    assert_eq!(headers["authorization"], expected.as_str());
    // Real providers refuse other forms, and Entra ID refuses a body without a length.
    assert_eq!(headers["content-type"], "application/x-www-form-urlencoded");
    assert_eq!(headers["content-length"], form.len().to_string());
    let form = parameters(&form);
    assert!(form["grant_type"] == "authorization_code" && !form.contains_key("client_secret"));

    if form["code"] == UNANSWERED_CODE {
        issuer.unanswered.send_modify(|count| *count += 1);
        return std::future::pending().await;
    }

    let grant = issuer.grants.lock().unwrap().remove(&form["code"]);
    let grant = grant.filter(|(request, _)| {
        let challenge = encode_hex(&URL_SAFE_NO_PAD.decode(&request["code_challenge"]).unwrap());
        digest_of(form["code_verifier"].as_bytes()).ends_with(&challenge)
            && form["redirect_uri"] == request["redirect_uri"]
    });
    match grant {
        Some((_, id_token)) => (StatusCode::OK, Json(json!({"id_token": id_token}))),
        None => (StatusCode::BAD_REQUEST, Json(json!({"error": "invalid_grant"}))),
    }
}
