//! Tests the connection to a new or a stored upstream.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use roadstead_api::{
    ConnectionDetails, ConnectionFailure, ConnectionFailureCode as Code, ConnectionTest, ConnectionTestFields,
    GroupName, check_auth,
};
use roadstead_base::http_exchange::ConnectionErrorKind;
use roadstead_base::oci::manifest;
use roadstead_metadata::snapshot::{UpstreamCredentials, UpstreamView};
use roadstead_proto::configuration::label::Label;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings, UpstreamUrl};
use roadstead_proto::epoch::Epoch;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::metadata::query::EntryQuery;
use roadstead_proto::time::{Timestamp, millis};
use roadstead_upstream::authentication::credential_guard::UNSAVED_UPSTREAM;
use roadstead_upstream::error::{UpstreamFault, is_unresolvable_or_forbidden};
use roadstead_upstream::requests::connection_test::{self, FailedHost, TestFailure};
use roadstead_upstream::transport::private_addresses::{NetworkReach, on_behalf_of};
use tracing::info;
use url::Host;

use super::credentials::{CredentialChange, has_moved};
use super::upstreams::{credentials, permitted};
use crate::audited_changes::tried;
use crate::call::SettingsCall;
use crate::error::ApiError;

/// How long a connection test waits for a free slot. The wait and the test together end within 30 s, after which
/// clients give up.
const CONNECTION_TEST_WAIT: Duration = Duration::from_secs(5);

/// What non-admins learn about an unknown host and about a host whose address the network policy forbids, also in
/// redirects and token realms. Both get one text, so that they cannot discover internal host names.
const NOWHERE: &str =
    "the host is unknown, or its address is not allowed for upstreams; an admin can see which in the audit log";

/// The reason for every failure that is not an HTTP response, if the caller must not learn which ports are open. See
/// [`is_answer`].
const NO_REGISTRY: &str = "no registry responded at this address; an admin can see the cause in the audit log";

const INTERNAL_HOST: &str = "an internal host";

/// How many of the newest cached manifests are read to find a layer. Some are indexes and signatures.
const MANIFESTS_FOR_A_LAYER: usize = 20;

/// How much someone may learn about the network from a failed test.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Insight {
    /// Everything. This is for admins.
    Full,
    /// Everything except whether a host name exists. This is for others, if the address is public.
    Public,
    /// Only what a web server has answered. This is for others, if the address may be internal.
    Answers,
}

impl Insight {
    /// A token endpoint on another domain is no secret, because a registry has named it.
    fn hides(self, fault: &UpstreamFault) -> bool {
        self == Self::Answers && !is_answer(fault) && !matches!(fault, UpstreamFault::ForeignRealm(_))
    }
}

/// Says why a test has failed. The caller and the audit log both get their texts from here.
fn explain(TestFailure { fault, at }: &TestFailure, insight: Insight) -> ConnectionFailure {
    if insight.hides(fault) {
        return ConnectionFailure { code: Code::Timeout, reason: NO_REGISTRY.to_owned() };
    }

    let cause = describe_fault(fault, insight);
    let (code, reason) = match at {
        FailedHost::Layers(host) => {
            let host = if insight == Insight::Answers { INTERNAL_HOST } else { host };
            let advice =
                if is_unresolvable_or_forbidden(fault) { "" } else { ", which the firewall or proxy must allow" };
            (
                Code::LayersUnreachable,
                format!("the sign-in works, but layers cannot be downloaded from {host}{advice}: {cause}"),
            )
        }
        FailedHost::SignIn(host) if insight != Insight::Answers && !is_answer(fault) && !cause.contains(host) => {
            (failure_code(fault, at), format!("{cause} (host {host})"))
        }
        FailedHost::SignIn(_) | FailedHost::Registry | FailedHost::Entrance => (failure_code(fault, at), cause),
    };
    ConnectionFailure { code, reason }
}

/// The result of a failed test. `result` begins with the words that clients of GitLab's API expect.
fn failed(failure: ConnectionFailure) -> ConnectionTest {
    let reason = &failure.reason;
    let result = match failure.code {
        Code::NotTested => format!("Error: not tested: {reason}"),
        Code::ConnectionFailed | Code::CertificateRejected => format!("Error: Connection failed: {reason}"),
        Code::Timeout => "Error: Connection timeout".to_owned(),
        _ => format!("Error: {reason}"),
    };
    ConnectionTest { success: false, result: Some(result), details: None, failure: Some(failure) }
}

fn failure_code(fault: &UpstreamFault, at: &FailedHost) -> Code {
    match fault {
        UpstreamFault::Connection(error) if error.kind == ConnectionErrorKind::Certificate => Code::CertificateRejected,
        // An unknown host and a forbidden one share their code, for the reason given at `NOWHERE`.
        UpstreamFault::Connection(_) | UpstreamFault::ForbiddenAddress(_) => Code::ConnectionFailed,
        UpstreamFault::Timeout(_) => Code::Timeout,
        UpstreamFault::CredentialsRefused(..) => Code::CredentialsRefused,
        UpstreamFault::Status { status, .. } | UpstreamFault::RedirectTarget(status, _) => match status.as_u16() {
            // The registry has asked for credentials, and has got none that it accepts.
            401 if !matches!(at, FailedHost::Entrance) => Code::CredentialsRefused,
            401 | 403 | 407 | 451 => Code::Blocked,
            429 => Code::RateLimited,
            500.. => Code::ServerError,
            _ => Code::UnexpectedStatus,
        },
        UpstreamFault::RateLimited { .. } => Code::RateLimited,
        UpstreamFault::ForeignRealm(_) => Code::TokenHostNotAllowed,
        UpstreamFault::NotRenewed(_) => Code::RenewalFailed,
        _ => Code::Other,
    }
}

fn describe_fault(fault: &UpstreamFault, insight: Insight) -> String {
    match fault {
        // These have the wording of GitLab's API.
        UpstreamFault::Status { status, .. }
        | UpstreamFault::CredentialsRefused(status, _)
        | UpstreamFault::RedirectTarget(status, _) => status_text(*status),
        UpstreamFault::RateLimited { .. } => status_text(StatusCode::TOO_MANY_REQUESTS),
        UpstreamFault::CredentialsSealed(why) => {
            format!("the stored password cannot be decrypted ({why}); alternatively, set the upstream's password again")
        }

        _ if insight == Insight::Answers => fault.to_string(),
        _ if insight == Insight::Public && is_unresolvable_or_forbidden(fault) => NOWHERE.to_owned(),
        UpstreamFault::Connection(why) => why.to_string(),
        _ => fault.detail(),
    }
}

fn status_text(status: StatusCode) -> String {
    format!("{} - {}", status.as_u16(), status.canonical_reason().unwrap_or("Unknown"))
}

/// Whether a test failed with an answer of a web server, which the caller may see. All other failures would show which
/// ports are open: a closed one refuses at once, and a database hangs up.
fn is_answer(fault: &UpstreamFault) -> bool {
    matches!(
        fault,
        UpstreamFault::Status { .. }
            | UpstreamFault::RateLimited { .. }
            | UpstreamFault::CredentialsRefused(..)
            | UpstreamFault::CredentialsSealed(_)
            | UpstreamFault::NotRenewed(_)
            | UpstreamFault::RedirectTarget(..)
    )
}

/// Tests settings that are not stored yet. A failed connection is a result, not an error.
pub(crate) async fn test_new(
    call: SettingsCall,
    group_name: GroupName,
    fields: ConnectionTestFields,
) -> Result<ConnectionTest, ApiError> {
    let group = call.load_group(&group_name).await?;
    let url = fields.connection.parsed_url()?.ok_or_else(|| ApiError::missing("url"))?;
    let pair = credentials(&call, &fields.connection)?.pair()?;
    permitted_address(&call, &url).await?;

    let mut settings = UpstreamSettings::new("", url);
    fields.apply(&mut settings)?;
    settings.credentials = pair.map(|pair| pair.seal(&call.services.keyring)).transpose()?;
    check_auth(None, &settings, call.caller.role)?;

    spawn_test(call, Target { group: group.id, stored: None, settings, with_details: fields.details == Some(true) })
        .await
}

/// Like [`test_new`], for a stored upstream. The given fields override its settings for this test.
pub(crate) async fn test_stored(
    call: SettingsCall,
    id: u64,
    fields: ConnectionTestFields,
) -> Result<ConnectionTest, ApiError> {
    let upstream = call.load_upstream(id).await?;
    let stored = &upstream.settings;
    let keyring = &call.services.keyring;

    let other = fields.connection.parsed_url()?.filter(|url| !stored.url.is_same_address(url));
    // Every CI job has a reader's token, and must not be able to send requests to hosts of its choice.
    if other.is_some() && call.caller.role < Role::Maintainer {
        return Err(ApiError::Forbidden);
    }

    let url = other.clone().unwrap_or_else(|| stored.url.clone());
    let mut settings =
        UpstreamSettings { ca: stored.ca.clone(), auth: stored.auth.clone(), ..UpstreamSettings::new("", url) };
    settings.token_host.clone_from(&stored.token_host);
    fields.apply(&mut settings)?;

    let entered = credentials(&call, &fields.connection)?;
    let has_moved = has_moved(stored, &settings, call.caller.role);
    settings.credentials = match entered.amend(stored.credentials.as_ref(), has_moved, keyring) {
        Ok(CredentialChange::Set(pair)) => Some(pair.seal(keyring)?),
        Ok(CredentialChange::Cleared) => None,
        // A stored password that cannot be decrypted is a test result like any other.
        Ok(CredentialChange::Kept) | Err(ApiError::Sealed(_)) => stored.credentials.clone(),
        Err(error) => return Err(error),
    };

    check_auth(Some(stored), &settings, call.caller.role)?;
    if let Some(url) = &other {
        permitted_address(&call, url).await?;
    }

    let with_details = fields.details == Some(true);
    spawn_test(call, Target { group: upstream.group, stored: Some(upstream.id), settings, with_details }).await
}

/// Refuses an IP address that the network policy forbids. A host name is not resolved here: if a name with a forbidden
/// address gave 400 and an unknown name did not, a maintainer could map the names of a network that it cannot reach. The
/// test of such a name later fails like that of an unknown name, see [`describe_fault`].
async fn permitted_address(call: &SettingsCall, url: &UpstreamUrl) -> Result<(), ApiError> {
    match url.api("").host() {
        Some(Host::Domain(_)) | None => Ok(()),
        Some(_) => permitted(call, url).await,
    }
}

struct Target {
    group: GroupId,
    /// `None` if the upstream does not exist yet.
    stored: Option<UpstreamId>,
    settings: UpstreamSettings,
    with_details: bool,
}

/// Runs in its own task, so that the test is recorded and counts as running even if the client disconnects.
async fn spawn_test(call: SettingsCall, target: Target) -> Result<ConnectionTest, ApiError> {
    let result = tokio::spawn(async move { test_and_record(&call, target).await }).await;
    result.map_err(ApiError::internal)
}

async fn test_and_record(call: &SettingsCall, target: Target) -> ConnectionTest {
    let Target { group, stored, settings, with_details } = target;
    let upstream = Upstream {
        id: UNSAVED_UPSTREAM,
        group,
        settings,
        epoch: Epoch(0),
        created_at: Timestamp(0),
        updated_at: Timestamp(0),
    };

    // The test shares its sign-in state with all upstreams that have this address and these credentials. If their
    // requests are paused after a refused sign-in, a successful test therefore resumes them.
    let sign_in = UpstreamCredentials::of(upstream.settings.credentials.as_ref(), &call.services.keyring);
    let label = Arc::new(Label { name: upstream.settings.url.origin().as_str().to_owned(), ..Label::default() });
    let mut view = UpstreamView::new(upstream, label, sign_in);

    let saved = stored.and_then(|id| call.snapshot().upstream(id));
    if let Some(saved) = &saved
        && saved.source == view.source
        && saved.upstream.settings.token_host == view.upstream.settings.token_host
    {
        view.upstream.id = saved.upstream.id;
        view.upstream.settings.name.clone_from(&saved.upstream.settings.name);
        view.label = Arc::clone(&saved.label);
    }

    let key = (call.caller.group, call.caller.role < Role::Maintainer);
    let turn = call.services.connection_tests.take(&key);
    let Report { result, outcome, admin_outcome } = match tokio::time::timeout(CONNECTION_TEST_WAIT, turn).await {
        Ok(_turn) => connect(call, &view, with_details).await,
        Err(_) => {
            let reason = "too many connection tests are running; try again in a moment".to_owned();
            let outcome = format!("Error: not tested: {reason}");
            Report { result: failed(ConnectionFailure { code: Code::NotTested, reason }), outcome, admin_outcome: None }
        }
    };

    let stored = stored.map(|id| (id, &*saved.as_deref().unwrap_or(&view).upstream.settings.name));
    call.record_with_details(tried(group, stored, &view.upstream.settings.url.origin()), outcome, admin_outcome).await;

    result
}

/// The largest layer of the image that an upstream has delivered last. Some registries redirect only large blobs.
async fn known_layer(call: &SettingsCall, upstream: UpstreamId) -> Option<(RepositoryName, Digest)> {
    let view = call.snapshot().upstream(upstream)?;
    let search = Some("/manifests/sha256:".to_owned());
    let query = EntryQuery { search, ..EntryQuery::first(upstream, MANIFESTS_FOR_A_LAYER) };

    let found = call.common.newest_available(&query).await.ok()?;
    for cached in found.entries {
        let repository = cached.entry.repository;
        let Some(stored) = call.services.resolver.stored_manifest(&view, &repository, &cached.digest).await else {
            continue;
        };
        if let Some(layer) = manifest::remote_blobs(&stored.bytes).into_iter().max_by_key(|blob| blob.size) {
            return Some((repository, layer.digest));
        }
    }
    None
}

/// What the caller and the audit log are told about a test.
struct Report {
    result: ConnectionTest,
    /// The group's maintainers can read this in the audit log.
    outcome: String,
    admin_outcome: Option<String>,
}

async fn connect(call: &SettingsCall, view: &UpstreamView, with_details: bool) -> Report {
    let client = &call.services.client;
    let hides_ports = !call.is_admin()
        && on_behalf_of(Some(call.caller.group), client.reveals_network(&view.upstream.settings.url)).await;
    let layer = known_layer(call, view.upstream.id).await;
    let deadline = connection_test::deadline(client, call.caller.group);
    let reach = if hides_ports || call.is_admin() { NetworkReach::Opened } else { NetworkReach::public() };

    // The allowed networks are enforced during the test, because a name that was public a moment ago may now resolve to
    // an internal address.
    let tested = reach.clone().limit(connection_test::run(client, view, layer.as_ref(), &deadline)).await;

    let mut details = None;
    if with_details && matches!(tested, Ok(_) | Err(TestFailure { fault: UpstreamFault::CredentialsRefused(..), .. })) {
        let probe = reach.limit(connection_test::probe(client, view, &deadline)).await;
        let layer_host = tested.as_ref().ok().cloned().flatten();
        details = probe.map(|probe| ConnectionDetails {
            address: if hides_ports { None } else { probe.address.map(|address| address.to_string()) },
            response_ms: millis(probe.response_time),
            certificate_expires_at: probe.certificate_expires_at.map(Into::into),
            layer_host: layer_host.map(|host| if hides_ports { INTERNAL_HOST.to_owned() } else { host }),
        });
    }

    let Err(failure) = tested else {
        let result = ConnectionTest { success: true, result: None, details, failure: None };
        return Report { result, outcome: "ok".to_owned(), admin_outcome: None };
    };
    let fault = &failure.fault;
    info!(request = ?call.request, at = view.source.base.as_str(), fault = fault.detail(), "a connection test failed");

    // An admin's test may have reached any address, so the group learns only of answers from its record.
    let of_group = if hides_ports || call.is_admin() { Insight::Answers } else { Insight::Public };
    let of_caller = if call.is_admin() { Insight::Full } else { of_group };
    if of_caller.hides(fault) {
        // The time until the failure would reveal it too.
        tokio::time::sleep(deadline.remaining()).await;
    }

    let mut result = ConnectionTest { details, ..failed(explain(&failure, of_caller)) };
    // The upstream's own words stay out of `result`, which has GitLab's wording, and out of the audit log.
    if let Some(explanation) = fault.explanation()
        && call.caller.may_read(explanation)
        && let Some(shown) = &mut result.failure
    {
        shown.reason = format!("{}; {explanation}", shown.reason);
    }

    let outcome = |insight| format!("Error: {}", explain(&failure, insight).reason);
    Report { result, outcome: outcome(of_group), admin_outcome: Some(outcome(Insight::Full)) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use roadstead_base::http_exchange::ConnectionError;

    use super::*;

    #[test]
    fn results_have_a_code_and_the_texts_of_the_contract() {
        let status = |status| UpstreamFault::of_status(status, None);
        let connection = |kind| UpstreamFault::Connection(ConnectionError { kind, text: "why".to_owned() });
        let nowhere = format!("Error: Connection failed: {NOWHERE}");

        for (fault, code, text) in [
            (status(StatusCode::UNAUTHORIZED), Code::CredentialsRefused, "Error: 401 - Unauthorized"),
            (
                UpstreamFault::CredentialsRefused(StatusCode::FORBIDDEN, None),
                Code::CredentialsRefused,
                "Error: 403 - Forbidden",
            ),
            (status(StatusCode::FORBIDDEN), Code::Blocked, "Error: 403 - Forbidden"),
            (status(StatusCode::NOT_FOUND), Code::UnexpectedStatus, "Error: 404 - Not Found"),
            (status(StatusCode::TOO_MANY_REQUESTS), Code::RateLimited, "Error: 429 - Too Many Requests"),
            (status(StatusCode::SERVICE_UNAVAILABLE), Code::ServerError, "Error: 503 - Service Unavailable"),
            (UpstreamFault::timeout(Duration::from_secs(1)), Code::Timeout, "Error: Connection timeout"),
            (connection(ConnectionErrorKind::Certificate), Code::CertificateRejected, "Error: Connection failed: why"),
            (connection(ConnectionErrorKind::Unresolved), Code::ConnectionFailed, nowhere.as_str()),
            (UpstreamFault::ForbiddenAddress("10.0.0.1".to_owned()), Code::ConnectionFailed, nowhere.as_str()),
        ] {
            let test = failed(explain(&TestFailure { fault, at: FailedHost::Registry }, Insight::Public));
            assert_eq!((test.failure.map(|failure| failure.code), test.result.as_deref()), (Some(code), Some(text)));
        }
    }
}
