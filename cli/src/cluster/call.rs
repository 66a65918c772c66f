//! The gRPC client with which `roadstead cluster` calls a raft node.

use std::time::Duration;

use anyhow::{Error, Result, anyhow};
use roadstead_cli_common::text_forms::HostPort;
use roadstead_cli_common::time_limits::QUERY_TIMEOUT;
use roadstead_proto::metadata::MetaError;
use roadstead_rpc::pb::admin::v1::admin_client::AdminClient;
use roadstead_rpc::pb::admin::v1::{StatusRequest, StatusResponse};
use roadstead_rpc::status::{from_status, was_sent};
use roadstead_rpc::{Dialer, Identity, ProcessRole};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// Client of a node's administration service.
#[derive(Debug)]
pub(crate) struct NodeAdmin {
    node: HostPort,
    dialer: Dialer,
    has_identity: bool,
}

impl NodeAdmin {
    /// Creates a client for `node`. It uses mutual TLS with the certificates of `identity`, or no TLS if that is
    /// `None`.
    pub(crate) fn new(node: HostPort, identity: Option<Identity>) -> Self {
        Self { node, has_identity: identity.is_some(), dialer: Dialer::new(identity) }
    }

    /// Returns a client for another node, with the same certificates.
    pub(super) fn at(&self, node: HostPort) -> Self {
        Self { node, dialer: self.dialer.clone(), has_identity: self.has_identity }
    }

    pub(super) fn node(&self) -> &HostPort {
        &self.node
    }

    pub(super) fn client(&self) -> Result<AdminClient<Channel>> {
        Ok(AdminClient::new(self.dialer.channel(&self.node.to_string(), ProcessRole::Node)?))
    }

    /// Waits for the response to a gRPC call, for at most `timeout`. `action` is a phrase such as `show the cluster`,
    /// which appears in errors as "cannot show the cluster".
    pub(super) async fn response<T>(
        &self,
        action: &str,
        timeout: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T> {
        match tokio::time::timeout(timeout, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.failed(action, &status)),
            Err(_) => Err(self.timed_out(action, timeout)),
        }
    }

    pub(super) fn timed_out(&self, action: &str, timeout: Duration) -> Error {
        let node = &self.node;
        anyhow!(
            "cannot {action}: {node} did not respond within {timeout:?}; the request may have been processed, so \
             check `roadstead cluster status`"
        )
    }

    /// Maps a gRPC status to an error.
    pub(super) fn failed(&self, action: &str, status: &Status) -> Error {
        let node = &self.node;
        let message = status.message();
        let reason = reason(status);

        match status.code() {
            Code::PermissionDenied | Code::Unauthenticated => {
                let advice = if self.has_identity {
                    "use a certificate with the admin role: roadstead cluster tls issue --role admin"
                } else {
                    "provide a certificate with --cluster-ca, --cluster-certificate and --cluster-key"
                };
                anyhow!("cannot {action}: {node} denied access: {message}; {advice}")
            }
            Code::FailedPrecondition | Code::NotFound | Code::InvalidArgument | Code::AlreadyExists | Code::Aborted => {
                anyhow!("cannot {action}: {node} refused the request: {message}")
            }
            _ if !was_sent(status) => {
                anyhow!("cannot {action}: {node} is unreachable ({reason}); {}", self.advice())
            }
            // A status with a source error comes from the transport. A status that the node sent has no source.
            _ if std::error::Error::source(status).is_some() => {
                anyhow!(
                    "cannot {action}: the connection to {node} was lost ({reason}); the request may have been \
                     processed; {}",
                    self.advice()
                )
            }
            _ => anyhow!("cannot {action}: {node} failed: {reason}; see `roadstead cluster status`, and try again"),
        }
    }

    fn advice(&self) -> &'static str {
        if self.has_identity {
            "start the node, or set --node to another one; its certificate must have the node role and come from the \
             same CA"
        } else {
            "start the node, or set --node to another one; if it uses TLS, set --cluster-ca, --cluster-certificate and --cluster-key"
        }
    }

    /// Returns the status of the whole cluster.
    pub(crate) async fn status(&self) -> Result<StatusResponse> {
        let mut client = self.client()?;
        self.response("show the cluster", QUERY_TIMEOUT, client.status(StatusRequest { local: false })).await
    }
}

/// Extracts the message for the user from a gRPC error status. For [`MetaError::Unavailable`], returns only the cause
/// that the error holds, without the general text that its `Display` puts in front.
fn reason(status: &Status) -> String {
    match from_status(status) {
        MetaError::Unavailable(reason) => roadstead_https::plain_error(&reason),
        other => other.to_string(),
    }
}
