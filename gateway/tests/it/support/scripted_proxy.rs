//! A scripted server in front of the first upstream: a proxy, a firewall or an authentication service.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt as _;
use reqwest::header::HeaderMap;
use reqwest::{Method, StatusCode};
use roadstead_base::http_exchange::{ExchangeError, ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse};
use roadstead_base::telemetry::Telemetry;
use roadstead_proto::configuration::upstream::UpstreamUrl;

use crate::support::gateway::{GatewayFixture, OtherGateway};

/// What a request is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum To {
    Root,
    /// A token for a repository.
    Token,
    /// A token without a repository.
    Login,
    Repository,
    RedirectTarget,
    /// The repository `invented`, or a token for it.
    Invented,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Reply {
    /// The upstream answers.
    Pass,
    Page(u16),
    Text(u16, &'static str),
    /// An error of the distribution API with this code.
    Code(u16, &'static str),
    AskForPassword,
    AskForToken,
    Issue(&'static str),
    Redirect,
    Disconnect,
    Silence,
}

/// Chooses the reply by the target and the `Authorization` header, which is empty if there is none.
pub(crate) type Script = fn(To, &str) -> Reply;

pub(crate) struct ScriptedProxy {
    inner: Arc<dyn HttpExchange>,
    port: u16,
    script: Mutex<Script>,
    has_seen_other_upstream: AtomicBool,
}

impl ScriptedProxy {
    /// Starts a gateway that reaches the first upstream through a script.
    pub(crate) async fn start(gateway: &GatewayFixture, script: Script) -> (Arc<Self>, OtherGateway) {
        let (config, mut components) = gateway.parts("behind", Telemetry::new().unwrap());
        let port = gateway.upstream().addr().port();
        let proxy = Arc::new(Self {
            inner: components.exchange,
            port,
            script: Mutex::new(script),
            has_seen_other_upstream: AtomicBool::new(false),
        });
        components.exchange = Arc::clone(&proxy) as _;
        (proxy, OtherGateway::start("behind", config, components).await)
    }

    pub(crate) fn set(&self, script: Script) {
        *self.script.lock().unwrap() = script;
    }

    /// Whether the gateway has sent a request to another upstream than the first.
    ///
    /// The counters of that upstream cannot prove that it has not. They include the requests of any process that still
    /// calls an earlier owner of the port.
    pub(crate) fn has_seen_other_upstream(&self) -> bool {
        self.has_seen_other_upstream.load(Ordering::SeqCst)
    }
}

#[async_trait]
impl HttpExchange for ScriptedProxy {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        let url = &request.url;
        let port = self.port;
        if url.port() != Some(port) {
            self.has_seen_other_upstream.store(true, Ordering::SeqCst);
            return self.inner.send(request).await;
        }

        let to = match url.path() {
            _ if url.as_str().contains("invented") => To::Invented,
            "/v2/" => To::Root,
            "/token" if url.as_str().contains("scope=") => To::Token,
            "/token" => To::Login,
            "/elsewhere" => To::RedirectTarget,
            _ => To::Repository,
        };
        let authorization = request.headers.get("authorization").map_or("", |value| value.to_str().unwrap());
        let reply = self.script.lock().unwrap()(to, authorization);
        let challenge = |text: String| (401, Some(("www-authenticate", text)), String::new());
        let (status, header, body) = match reply {
            Reply::Pass => return self.inner.send(request).await,
            Reply::Disconnect => return Err(ExchangeError::Connection("reset".into())),
            Reply::Silence => return Err(ExchangeError::timeout(request.timeout)),
            Reply::Page(status) => (status, Some(("content-type", "text/html".into())), "<html>not now".into()),
            Reply::Text(status, text) => (status, None, text.into()),
            Reply::Code(status, code) => (status, None, format!(r#"{{"errors":[{{"code":"{code}"}}]}}"#)),
            Reply::AskForPassword => challenge("Basic realm=a".into()),
            Reply::AskForToken => challenge(format!("Bearer realm=http://127.0.0.1:{port}/token")),
            Reply::Issue(token) => (200, None, format!(r#"{{"token":"{token}","expires_in":3600}}"#)),
            Reply::Redirect => (307, Some(("location", format!("http://localhost:{port}/elsewhere"))), String::new()),
        };
        let headers = HeaderMap::from_iter(header.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())));
        let body = futures::stream::iter((request.method == Method::GET).then(|| Ok(Bytes::from(body)))).boxed();
        Ok(HttpResponse {
            status: StatusCode::from_u16(status).unwrap(),
            headers,
            remote: None,
            certificate: None,
            body,
        })
    }

    async fn check_address(&self, url: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        self.inner.check_address(url).await
    }
}
