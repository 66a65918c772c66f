//! Connection test: checks whether the gateway can sign in to an upstream with an address and a password that a user
//! has just entered.
//!
//! The test works like `docker login`. It requests `/v2/`, and answers the challenge: at the token endpoint, or by requesting
//! `/v2/` with the password. That needs no image, so that a missing one is not mistaken for a wrong password. It ignores cached
//! tokens and pauses, because only the upstream's current answer counts.
//!
//! Most registries redirect requests for layers to another host, which a firewall may block. So the test also requests one byte of a
//! layer, if it knows one.

use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::header::RANGE;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use roadstead_base::limits::concurrency::{Requester, Requesters};
use roadstead_metadata::snapshot::{UpstreamCredentials, UpstreamView};
use roadstead_proto::certificate_expiry::expiry;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::time::Timestamp;
use tokio::time::Instant;

use crate::authentication::credential_guard::{UNSAVED_UPSTREAM, UpstreamAccount};
use crate::client::{Hop, UpstreamClient};
use crate::error::{UpstreamAnswer, UpstreamFault};
use crate::health::account::Circuit;
use crate::protocol::deadline::Deadline;
use crate::protocol::error_context::host_of;
use crate::request_kind::{Purpose, RequestKind};
use crate::requests::send::UpstreamRequest;
use crate::requests::sign_in::ping;

/// Time limit of a connection test. It is short because a user waits for the result, and proxies in front of the
/// gateway must not time out first.
const CONNECTION_TEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The deadline of a connection test for a group that starts now.
pub fn deadline(client: &UpstreamClient, group: GroupId) -> Deadline {
    let requesters = Requesters::new(Requester::background(group));
    Deadline::of(&requesters, CONNECTION_TEST_TIMEOUT.min(client.tokens.timeouts.answer))
}

/// Why a connection test failed.
#[derive(Debug)]
pub struct TestFailure {
    pub fault: UpstreamFault,
    pub at: FailedHost,
}

#[derive(Debug)]
pub enum FailedHost {
    Registry,
    /// Whatever answers at the registry's address, before it has asked for credentials.
    Entrance,
    /// Another host that the sign-in needs.
    SignIn(String),
    /// The sign-in works, and the registry redirects layers to this host.
    Layers(String),
}

/// Tests the connection to an upstream, and returns the host that has sent the layer. A success ends the pause after a
/// rejected password, at all gateways. A failed sign-in with the stored settings is recorded like that of a pull.
pub async fn run(
    client: &UpstreamClient,
    view: &UpstreamView,
    layer: Option<&(RepositoryName, Digest)>,
    deadline: &Deadline,
) -> Result<Option<String>, TestFailure> {
    let mut at = FailedHost::Entrance;
    let result = tokio::time::timeout(deadline.remaining(), sign_in_once(client, view, deadline, &mut at)).await;
    if let Err(fault) = result.unwrap_or_else(|_| Err(deadline.over())) {
        if view.upstream.id != UNSAVED_UPSTREAM {
            client.guard.record(&UpstreamAccount::of(view), &Err::<(), _>(fault.clone()));
            client.health.record_error(view, &fault);
        }

        let registry_host = host_of(&view.upstream.settings.url.api(""));
        let at = match deadline.host() {
            Some(host) if host != registry_host => FailedHost::SignIn(host),
            _ => at,
        };
        return Err(TestFailure { fault, at });
    }

    client.guard.record_accepted(&UpstreamAccount::of(view));
    let layer_host = match layer {
        Some(layer) => request_first_byte(client, view, layer, deadline).await?,
        None => None,
    };
    client.health.record_recovery(view);
    Ok(layer_host)
}

/// Requests the first byte of a layer, and returns the host that sent it. Returns `None` if the registry itself sends
/// neither the byte nor a redirect. That is no failure, because it may have deleted the layer or be limiting its rate.
async fn request_first_byte(
    client: &UpstreamClient,
    view: &UpstreamView,
    (repository, digest): &(RepositoryName, Digest),
    deadline: &Deadline,
) -> Result<Option<String>, TestFailure> {
    let mut request = UpstreamRequest::for_blob(RequestKind::BlobProbe, repository, digest, deadline);
    // The test reports the same faults as a pull would.
    request.purpose = Purpose::Pull;
    request.headers.insert(RANGE, HeaderValue::from_static("bytes=0-0"));

    let answer = deadline.limit(request.exchange(client, view, deadline)).await.flatten();
    match answer {
        Ok(UpstreamAnswer::Here(_)) => Ok(deadline.host()),
        Err(fault) if request.is_redirected.load(Ordering::Relaxed) => {
            Err(TestFailure { fault, at: FailedHost::Layers(deadline.host().unwrap_or_default()) })
        }
        _ => Ok(None),
    }
}

/// What one request shows about the connection to an upstream.
pub struct ConnectionProbe {
    /// Unknown behind a proxy.
    pub address: Option<IpAddr>,
    pub response_time: Duration,
    pub certificate_expires_at: Option<Timestamp>,
}

/// Requests `/v2/` without credentials, and follows no redirect. `None` if no response arrives.
pub async fn probe(client: &UpstreamClient, view: &UpstreamView, deadline: &Deadline) -> Option<ConnectionProbe> {
    let url = view.upstream.settings.url.api("");
    let hop = Hop { method: Method::GET, url: &url, headers: HeaderMap::new(), bulk: false, referred_by: None };
    let began = Instant::now();
    let response = client.send(view, hop, None, deadline).await.ok()?;
    Some(ConnectionProbe {
        address: response.remote,
        response_time: began.elapsed(),
        certificate_expires_at: response.certificate.as_deref().and_then(|der| expiry(&der.into())),
    })
}

/// Requests `/v2/` without credentials, for the `Date` of the response. An upstream that has asked for a pause gets no request.
pub async fn ask_for_time(client: &UpstreamClient, view: &UpstreamView) {
    if !client.health.has_limit(view, Circuit::Manifests, None) {
        let deadline = deadline(client, view.upstream.group);
        drop(tokio::time::timeout(deadline.remaining(), ping(client, view, None, &deadline)).await);
    }
}

/// Advances `at` once the registry has asked for credentials.
async fn sign_in_once(
    client: &UpstreamClient,
    view: &UpstreamView,
    deadline: &Deadline,
    at: &mut FailedHost,
) -> Result<(), UpstreamFault> {
    if let UpstreamCredentials::Sealed(reason) = &view.sign_in {
        return Err(UpstreamFault::CredentialsSealed(reason.clone()));
    }

    let Some(challenge) = ping(client, view, None, deadline).await? else { return Ok(()) };
    // The upstream's credentials are not for the target of a redirect.
    if !challenge.is_own {
        return Err(UpstreamFault::moved_to(&deadline.host().unwrap_or_default()));
    }

    *at = FailedHost::Registry;
    let answer = client.tokens.answer(view, &challenge, "", None, deadline).await?;
    let UpstreamAnswer::Here(sent) = answer else { return Ok(()) };
    // A token need not be valid for `/v2/`, so only a password is checked there.
    if !sent.is_password() {
        return Ok(());
    }

    let is_challenged_again = ping(client, view, Some(&sent), deadline).await?.is_some();
    if is_challenged_again { Err(UpstreamFault::of_status(StatusCode::UNAUTHORIZED, None)) } else { Ok(()) }
}
