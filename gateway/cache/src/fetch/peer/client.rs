//! Connects to another gateway that is downloading a blob, and receives the bytes and the outcome of that download.

use std::time::Duration;

use roadstead_proto::cache::lease::{GatewayId, LeaseKey};
use roadstead_proto::limits;
use roadstead_proto::wire::Record;
use roadstead_rpc::pb::peer::v1 as pb;
use roadstead_rpc::pb::peer::v1::peer_client::PeerClient;
use roadstead_rpc::spans::{client_span, traced_request};
use roadstead_rpc::{Dialer, ProcessRole};
use tonic::Streaming;

use super::event::FollowEvent;
use super::wire;

/// How long another gateway may take to accept a request to read its download. This can be short: the gateway is
/// nearby, and accepts without waiting for its upstream.
const PEER_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The name, in traces, of the gRPC call by which one gateway reads the download of another.
pub(crate) const FOLLOW_METHOD: &str = "roadstead.peer.v1.Peer/Follow";

/// Why the download of another gateway could not be read to its end. None of these errors means that the blob is
/// missing or damaged.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FollowError {
    /// The gateway is down or unreachable.
    #[error("cannot connect to the gateway at {address}: {reason}")]
    Unreachable {
        /// The peer address that the other gateway has registered.
        address: String,
        reason: String,
    },
    /// The stream ended early.
    #[error("the connection to the gateway at {address} was interrupted: {reason}")]
    Broke {
        address: String,
        /// The gRPC status message or a decoding error.
        reason: String,
    },
    /// The other gateway has no download of this blob to share. It has either given up the download or never started
    /// it.
    #[error("the gateway no longer leads the download")]
    HandedOver,
}

/// Receives the messages about another gateway's download: its start, its bytes and its outcome.
pub(crate) struct PeerFollower {
    events: Streaming<pb::FollowEvent>,
    address: String,
}

impl PeerFollower {
    /// Starts reading the download `key` from the gateway at `address`, from byte `offset` on. `gateway` is the ID of
    /// this gateway.
    pub(crate) async fn begin(
        dialer: &Dialer,
        address: &str,
        key: &LeaseKey,
        offset: u64,
        gateway: &GatewayId,
    ) -> Result<Self, FollowError> {
        let address = address.to_owned();
        let unreachable = |reason: String| FollowError::Unreachable { address: address.clone(), reason };
        let channel = dialer.channel(&address, ProcessRole::Gateway).map_err(|error| unreachable(error.to_string()))?;
        let mut peer = PeerClient::new(channel).max_decoding_message_size(limits::RPC_MESSAGE_MAX);
        let request = pb::FollowRequest { key: Some(key.to_message()), offset, gateway: gateway.0.clone() };

        let mut span = client_span(FOLLOW_METHOD);
        span.text("server.address", &address);
        let request = traced_request(request, span.context());
        let answered = tokio::time::timeout(PEER_ANSWER_TIMEOUT, peer.follow(request)).await;
        let failure = if matches!(answered, Ok(Ok(_))) { None } else { Some("unreachable") };
        span.end(failure);

        match answered {
            Ok(Ok(response)) => Ok(Self { events: response.into_inner(), address }),
            Ok(Err(status)) => Err(unreachable(status.message().to_owned())),
            Err(_) => Err(unreachable(format!("no response within {:?}", PEER_ANSWER_TIMEOUT))),
        }
    }

    /// Returns the next message about the other gateway's download. No message is lost if the future is dropped while
    /// it waits.
    pub(crate) async fn next(&mut self) -> Result<FollowEvent, FollowError> {
        let broke = |reason: String| FollowError::Broke { address: self.address.clone(), reason };
        match self.events.message().await {
            Ok(Some(event)) => wire::event_from(event).map_err(|error| broke(error.to_string())),
            Ok(None) => Err(broke("it ended without a result".to_owned())),
            Err(status) => Err(broke(status.message().to_owned())),
        }
    }
}
