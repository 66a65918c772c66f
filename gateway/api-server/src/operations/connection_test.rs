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

/// The result for an unknown host and for a host whose address the network policy forbids, also in redirects and token
/// realms. Both get one text, so that callers cannot discover internal host names.
const NOWHERE: &str = "the host is unknown, or its address is not allowed for upstreams; the gateway's operator can \
                       allow its network with --allow-upstream-network";

/// Like [`NOWHERE`], for the host to which layers are redirected. Allowing its network would not help there.
const LAYERS_NOWHERE: &str = "the host is unknown, or its address is not allowed for redirects; if it is a private \
                              endpoint, the gateway's operator can set `private_blob_redirects = true` in an \
                              [[upstream_connection]] for it";

/// The result for every failure that is not an HTTP response, if the caller must not learn which ports are open. See
/// [`is_answer`].
const NO_REGISTRY: &str =
    "Connection timeout: no registry responded at this address; see the gateway's log for the cause";

/// How many of the newest cached manifests are read to find a layer. Some are indexes and signatures.
const MANIFESTS_FOR_A_LAYER: usize = 20;

fn test_result<T>(tested: &Result<T, TestFailure>) -> ConnectionTest {
    let Err(TestFailure { fault, at }) = tested else {
        return ConnectionTest { success: true, result: None, details: None, failure: None };
    };

    let (code, cause) = (failure_code(fault), describe_fault(fault));
    match at {
        FailedHost::Layers(host) if is_unresolvable_or_forbidden(fault) => {
            let reason = format!("the sign-in works, but layers cannot be downloaded from {host}: {LAYERS_NOWHERE}");
            failed(Code::LayersUnreachable, &reason)
        }
        FailedHost::Layers(host) => {
            let reason = format!(
                "the sign-in works, but layers cannot be downloaded from {host}, which the firewall or proxy must \
                 allow: {}{cause}",
                heading(code)
            );
            failed(Code::LayersUnreachable, &reason)
        }
        FailedHost::SignIn(host) if !is_answer(fault) && !cause.contains(host) => {
            failed(code, &format!("{cause} (host {host})"))
        }
        FailedHost::SignIn(_) | FailedHost::Registry => failed(code, &cause),
    }
}

fn failed(code: Code, reason: &str) -> ConnectionTest {
    ConnectionTest {
        success: false,
        result: Some(format!("Error: {}{reason}", heading(code))),
        details: None,
        failure: Some(ConnectionFailure { code, reason: reason.to_owned() }),
    }
}

/// The words that precede the reason in `result`.
fn heading(code: Code) -> &'static str {
    match code {
        Code::NotTested => "not tested: ",
        Code::ConnectionFailed | Code::CertificateRejected => "Connection failed: ",
        _ => "",
    }
}

fn failure_code(fault: &UpstreamFault) -> Code {
    match fault {
        UpstreamFault::Connection(error) if error.kind == ConnectionErrorKind::Certificate => Code::CertificateRejected,
        // An unknown host and a forbidden one share their code, for the reason given at `NOWHERE`.
        UpstreamFault::Connection(_) | UpstreamFault::ForbiddenAddress(_) => Code::ConnectionFailed,
        UpstreamFault::Timeout(_) => Code::Timeout,
        UpstreamFault::Status { status, .. }
        | UpstreamFault::CredentialsRefused(status, _)
        | UpstreamFault::RedirectTarget(status, _) => {
            if matches!(status.as_u16(), 401 | 403) {
                Code::CredentialsRefused
            } else {
                Code::UnexpectedStatus
            }
        }
        UpstreamFault::RateLimited { .. } => Code::UnexpectedStatus,
        UpstreamFault::ForeignRealm(_) => Code::TokenHostNotAllowed,
        UpstreamFault::NotRenewed(_) => Code::RenewalFailed,
        _ => Code::Other,
    }
}

fn describe_fault(fault: &UpstreamFault) -> String {
    match fault {
        fault if is_unresolvable_or_forbidden(fault) => NOWHERE.to_owned(),
        UpstreamFault::CredentialsSealed(why) => {
            format!("the stored password cannot be decrypted ({why}); alternatively, set the upstream's password again")
        }
        UpstreamFault::Status { status, .. }
        | UpstreamFault::CredentialsRefused(status, _)
        | UpstreamFault::RedirectTarget(status, _) => status_text(*status),
        UpstreamFault::RateLimited { .. } => status_text(StatusCode::TOO_MANY_REQUESTS),
        UpstreamFault::Timeout(_) => "Connection timeout".to_owned(),
        UpstreamFault::Connection(why) => why.to_string(),
        // The detail is shown only if the address is public or the caller is an admin. Otherwise `connect` replaces the
        // text.
        other => other.detail(),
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
/// address gave 400 and an unknown name did not, a reader could map the names of a network that it cannot reach. The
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

    let key = (call.caller.group, call.caller.role == Role::Reader);
    let turn = call.services.connection_tests.take(&key);
    let (result, audience) = match tokio::time::timeout(CONNECTION_TEST_WAIT, turn).await {
        Ok(_turn) => connect(call, &view, with_details).await,
        Err(_) => {
            (failed(Code::NotTested, "too many connection tests are running; try again in a moment"), Audience::Group)
        }
    };

    // A cause that only admins may see is not recorded, because the group's maintainers can read the audit log.
    let recorded = match audience {
        Audience::Admins => failed(Code::Timeout, NO_REGISTRY).result,
        Audience::Group => result.result.clone(),
    };
    let outcome = recorded.unwrap_or_else(|| "ok".to_owned());
    let stored = stored.map(|id| (id, &*saved.as_deref().unwrap_or(&view).upstream.settings.name));
    call.record(tried(group, stored, &view.upstream.settings.url.origin()), outcome).await;

    result
}

/// The largest layer of the image that an upstream has delivered last. Some registries redirect only large blobs.
async fn known_layer(call: &SettingsCall, upstream: UpstreamId) -> Option<(RepositoryName, Digest)> {
    let view = call.snapshot().upstream(upstream)?;
    let search = Some("/manifests/sha256:".to_owned());
    let query =
        EntryQuery { upstream, repository: None, search, reserved: false, page: 1, per_page: MANIFESTS_FOR_A_LAYER };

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

/// Who may read the result of a connection test.
enum Audience {
    Group,
    Admins,
}

async fn connect(call: &SettingsCall, view: &UpstreamView, with_details: bool) -> (ConnectionTest, Audience) {
    let client = &call.services.client;
    let hides_ports = !call.is_admin()
        && on_behalf_of(Some(call.caller.group), client.reveals_network(&view.upstream.settings.url)).await;
    let layer = known_layer(call, view.upstream.id).await;
    let deadline = connection_test::deadline(client, call.caller.group);
    let reach = if hides_ports || call.is_admin() { NetworkReach::Opened } else { NetworkReach::public() };

    // The allowed networks are enforced during the test, because a name that was public a moment ago may now resolve to
    // an internal address.
    let mut tested = reach.clone().limit(connection_test::run(client, view, layer.as_ref(), &deadline)).await;
    if hides_ports && let Ok(Some(host)) | Err(TestFailure { at: FailedHost::Layers(host), .. }) = &mut tested {
        *host = "an internal host".to_owned();
    }

    let mut result = test_result(&tested);
    if with_details && matches!(tested, Ok(_) | Err(TestFailure { fault: UpstreamFault::CredentialsRefused(..), .. })) {
        let probe = reach.limit(connection_test::probe(client, view, &deadline)).await;
        result.details = probe.map(|probe| ConnectionDetails {
            address: if hides_ports { None } else { probe.address.map(|address| address.to_string()) },
            response_ms: millis(probe.response_time),
            certificate_expires_at: probe.certificate_expires_at.map(Into::into),
            layer_host: tested.as_ref().ok().cloned().flatten(),
        });
    }

    let Err(TestFailure { fault, .. }) = &tested else { return (result, Audience::Group) };
    // The exact cause is logged for the operator, because the response may hide it from the caller.
    info!(request = ?call.request, at = view.source.base.as_str(), fault = fault.detail(), "a connection test failed");

    if is_answer(fault) {
        // The explanation stays out of `result`, which has GitLab's wording and is recorded in the audit log.
        if let Some(explanation) = fault.explanation()
            && call.caller.may_read(explanation)
            && let Some(failure) = &mut result.failure
        {
            failure.reason = format!("{}; {explanation}", failure.reason);
        }
        return (result, Audience::Group);
    }
    if !hides_ports {
        let audience = if call.is_admin() { Audience::Admins } else { Audience::Group };
        return (result, audience);
    }
    if matches!(fault, UpstreamFault::ForeignRealm(_)) {
        // A registry has answered. This text names the setting, but not the host.
        return (failed(Code::TokenHostNotAllowed, &fault.to_string()), Audience::Group);
    }

    tokio::time::sleep(deadline.remaining()).await;
    (failed(Code::Timeout, NO_REGISTRY), Audience::Group)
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
            (status(StatusCode::SERVICE_UNAVAILABLE), Code::UnexpectedStatus, "Error: 503 - Service Unavailable"),
            (UpstreamFault::timeout(Duration::from_secs(1)), Code::Timeout, "Error: Connection timeout"),
            (connection(ConnectionErrorKind::Certificate), Code::CertificateRejected, "Error: Connection failed: why"),
            (connection(ConnectionErrorKind::Unresolved), Code::ConnectionFailed, nowhere.as_str()),
            (UpstreamFault::ForbiddenAddress("10.0.0.1".to_owned()), Code::ConnectionFailed, nowhere.as_str()),
        ] {
            let test = test_result::<()>(&Err(TestFailure { fault, at: FailedHost::Registry }));
            assert_eq!((test.failure.map(|failure| failure.code), test.result.as_deref()), (Some(code), Some(text)));
        }

        assert_eq!(serde_json::to_string(&test_result(&Ok(()))).unwrap(), r#"{"success":true}"#);
    }
}
