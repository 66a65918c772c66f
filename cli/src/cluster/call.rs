//! Calls a node and maps failures to errors.

use std::time::Duration;

use roadstead_cli_common::text_forms::HostPort;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::text::shell_word;
use roadstead_rpc::dial::DialError;
use roadstead_rpc::pb::admin::v1::admin_client::AdminClient;
use roadstead_rpc::pb::admin::v1::{StatusRequest, StatusResponse};
use roadstead_rpc::status::{from_status, was_sent};
use roadstead_rpc::{Dialer, Identity, ProcessRole};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// Timeout of calls that need no quorum. A node waits at most three seconds for the other nodes.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of changes. A node gives up after 30 seconds, and may have to wait for an election before.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Client of a node's administration service.
#[derive(Debug)]
pub(crate) struct Admin {
    node: HostPort,
    dialer: Dialer,
    has_identity: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error(transparent)]
    Dial(#[from] DialError),
    /// No connection was established.
    #[error("cannot {action}: {node} is unreachable ({reason}); {advice}")]
    Unreachable { action: &'static str, node: HostPort, reason: String, advice: &'static str },
    /// The connection failed after the request was sent.
    #[error(
        "cannot {action}: the connection to {node} was lost ({reason}); the request may have been executed; {advice}"
    )]
    Disconnected { action: &'static str, node: HostPort, reason: String, advice: &'static str },
    #[error(
        "cannot {action}: {node} did not respond within {timeout:?}; the request may have been executed: see `roadstead cluster status`"
    )]
    Timeout { action: &'static str, node: HostPort, timeout: Duration },
    #[error("cannot {action}: {node} denied access: {reason}; {advice}")]
    Denied { action: &'static str, node: HostPort, reason: String, advice: &'static str },
    /// The node rejected the request and changed nothing.
    #[error("cannot {action}: {node} refused the request: {reason}")]
    Refused { action: &'static str, node: HostPort, reason: String },
    /// The node that was to found a cluster has lost its data, or another one has founded it.
    #[error(
        "no cluster was initialized, because {other} already is in cluster {cluster}; if {node} has lost its data, remove it there with \
         `roadstead cluster remove --node {}`, and add it again",
        shell_word(other)
    )]
    OtherCluster { node: HostPort, other: HostPort, cluster: String },
    /// The node failed. It may have executed the request.
    #[error("cannot {action}: {node} failed: {reason}; see `roadstead cluster status`, and try again")]
    Failed { action: &'static str, node: HostPort, reason: String },
}

impl Admin {
    /// Uses the certificates of `identity`, or plain text without one.
    pub(crate) fn new(node: HostPort, identity: Option<Identity>) -> Self {
        Self { node, has_identity: identity.is_some(), dialer: Dialer::new(identity) }
    }

    /// The same for another node.
    pub(super) fn at(&self, node: HostPort) -> Self {
        Self { node, dialer: self.dialer.clone(), has_identity: self.has_identity }
    }

    pub(super) fn node(&self) -> &HostPort {
        &self.node
    }

    pub(super) fn client(&self) -> Result<AdminClient<Channel>, CallError> {
        Ok(AdminClient::new(self.dialer.channel(&self.node.to_string(), ProcessRole::Node)?))
    }

    /// Waits for the response to a call. `action` completes "cannot …" in error messages.
    pub(super) async fn response<T>(
        &self,
        action: &'static str,
        timeout: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, CallError> {
        match tokio::time::timeout(timeout, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.failed(action, &status)),
            Err(_) => Err(CallError::Timeout { action, node: self.node.clone(), timeout }),
        }
    }

    /// Maps a gRPC status to an error.
    pub(super) fn failed(&self, action: &'static str, status: &Status) -> CallError {
        let node = self.node.clone();
        let message = status.message().to_owned();
        match status.code() {
            Code::PermissionDenied | Code::Unauthenticated => {
                let advice = if self.has_identity {
                    "use a certificate of the role admin: roadstead tls issue --role admin"
                } else {
                    "set a certificate with --cluster-ca, --cluster-certificate and --cluster-key"
                };
                CallError::Denied { action, node, reason: message, advice }
            }
            Code::FailedPrecondition | Code::NotFound | Code::InvalidArgument | Code::AlreadyExists | Code::Aborted => {
                CallError::Refused { action, node, reason: message }
            }
            _ if !was_sent(status) => {
                CallError::Unreachable { action, node, reason: reason(status), advice: self.advice() }
            }
            // A status that the node itself sent has no source error.
            _ if std::error::Error::source(status).is_some() => {
                CallError::Disconnected { action, node, reason: reason(status), advice: self.advice() }
            }
            _ => CallError::Failed { action, node, reason: reason(status) },
        }
    }

    fn advice(&self) -> &'static str {
        if self.has_identity {
            "start the node, or set --node to another one; its certificate must have the role node and the same authority"
        } else {
            "start the node, or set --node to another one; if it uses TLS, set --cluster-ca, --cluster-certificate and --cluster-key"
        }
    }

    /// Returns the status of the whole cluster.
    pub(crate) async fn status(&self) -> Result<StatusResponse, CallError> {
        let mut client = self.client()?;
        self.response("show the cluster", QUERY_TIMEOUT, client.status(StatusRequest { local: false })).await
    }
}

/// The text of a status, without the prefix of [`MetaError::Unavailable`].
fn reason(status: &Status) -> String {
    match from_status(status) {
        MetaError::Unavailable(reason) => roadstead_https::plain_error(&reason),
        other => other.to_string(),
    }
}
