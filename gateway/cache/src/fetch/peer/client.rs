//! Connects to the gateway that leads a download, and receives its events.

use std::time::Duration;

use roadstead_proto::cache::lease::{GatewayId, LeaseKey};
use roadstead_proto::limits;
use roadstead_proto::wire::Record;
use roadstead_rpc::pb::peer::v1 as pb;
use roadstead_rpc::pb::peer::v1::peer_client::PeerClient;
use roadstead_rpc::spans::{client_span, traced_request};
use roadstead_rpc::{Dialer, ProcessRole};
use tonic::Streaming;

use super::wire;
use crate::fetch::peer::event::FollowEvent;

/// How long another gateway may take to accept a follower. It is nearby, and accepts before its upstream answers.
const PEER_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The name of the call in traces.
pub(crate) const FOLLOW_METHOD: &str = "roadstead.peer.v1.Peer/Follow";

/// Why a download could not be followed to its end. No case says anything about the blob.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FollowError {
    /// The gateway is down or unreachable.
    #[error("no connection to the gateway at {address}: {reason}")]
    Unreachable {
        /// As registered by the gateway.
        address: String,
        reason: String,
    },
    /// The stream ended early.
    #[error("the gateway at {address} broke off: {reason}")]
    Broke {
        address: String,
        /// The gRPC status message or a decoding error.
        reason: String,
    },
    /// The gateway does not lead the download, or no longer.
    #[error("the gateway does not lead the download any more")]
    HandedOver,
}

/// The event stream of another gateway's download.
pub(crate) struct PeerFollower {
    events: Streaming<pb::FollowEvent>,
    address: String,
}

pub(crate) struct FollowRequest<'a> {
    pub(crate) address: &'a str,
    pub(crate) key: &'a LeaseKey,
    /// Number of bytes already received.
    pub(crate) offset: u64,
    pub(crate) gateway: &'a GatewayId,
}

impl PeerFollower {
    pub(crate) async fn begin(dialer: &Dialer, ask: FollowRequest<'_>) -> Result<Self, FollowError> {
        let address = ask.address.to_owned();
        let unreachable = |reason: String| FollowError::Unreachable { address: address.clone(), reason };
        if address.is_empty() {
            return Err(unreachable("it serves no peers".to_owned()));
        }
        let channel = dialer.channel(&address, ProcessRole::Gateway).map_err(|error| unreachable(error.to_string()))?;
        let mut peer = PeerClient::new(channel).max_decoding_message_size(limits::RPC_MESSAGE_MAX);
        let request =
            pb::FollowRequest { key: Some(ask.key.to_message()), offset: ask.offset, gateway: ask.gateway.0.clone() };
        let mut span = client_span(FOLLOW_METHOD);
        span.text("server.address", &address);
        let request = traced_request(request, span.context());
        let answered = tokio::time::timeout(PEER_ANSWER_TIMEOUT, peer.follow(request)).await;
        span.end((!matches!(answered, Ok(Ok(_)))).then_some("unreachable"));
        match answered {
            Ok(Ok(response)) => Ok(Self { events: response.into_inner(), address }),
            Ok(Err(status)) => Err(unreachable(status.message().to_owned())),
            Err(_) => Err(unreachable(format!("no answer within {:?}", PEER_ANSWER_TIMEOUT))),
        }
    }

    /// Returns the next event. No event is lost if the future is dropped while it waits.
    pub(crate) async fn next(&mut self) -> Result<FollowEvent, FollowError> {
        let broke = |reason: String| FollowError::Broke { address: self.address.clone(), reason };
        match self.events.message().await {
            Ok(Some(event)) => wire::event_from(event).map_err(|error| broke(error.to_string())),
            Ok(None) => Err(broke("it ended without a result".to_owned())),
            Err(status) => Err(broke(status.message().to_owned())),
        }
    }
}
