//! Clients that pull images through the gateways, like an engine behind a load balancer: failed requests are repeated
//! at the next gateway.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::TokioIo;
use roadstead_proto::image::digest::Digest;
use tokio::time::timeout;
use turmoil::net::TcpStream;

use super::{GATEWAY_PORT, gateway_name, pause};
use crate::content::REPOSITORY;
use crate::context::SimContext;
use crate::history::{EventKind, PullResult, Recorder};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The time without headers after which containerd gives up.
const HEADERS_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest pause within a body. The simulation never retransmits packets that a partition drops.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of attempts for one object. Enough to outlast every fault of a scenario.
const MAX_ATTEMPTS: u64 = 120;

/// Pulls images in sequence, starting after `delay`.
pub(crate) async fn run(context: SimContext, number: u64, images: Vec<usize>, delay: Duration) -> turmoil::Result {
    tokio::time::sleep(delay).await;
    for image in images {
        let puller =
            Puller { context: context.clone(), number, recorder: context.history.of(format!("puller-{number}")) };
        puller.get(&format!("manifests/v{image}"), context.images[image].digest()).await;
        let blobs = context.images[image].blobs().map(|blob| puller.blob(blob.digest()));
        futures::future::join_all(blobs).await;
    }
    Ok(())
}

struct Puller {
    context: SimContext,
    number: u64,
    recorder: Recorder,
}

impl Puller {
    async fn blob(&self, digest: &str) {
        self.get(&format!("blobs/{digest}"), digest).await;
    }

    async fn get(&self, path: &str, digest: &str) {
        let digest = digest.parse().expect("a digest");
        for attempt_number in 0..MAX_ATTEMPTS {
            let gateway = gateway_name(1 + (self.number + attempt_number) % self.context.gateways);
            let pull = self.context.calls.next();
            let began = EventKind::PullStarted { pull, gateway: gateway.clone(), digest };
            self.recorder.record(began);
            let result = attempt(&gateway, path, &digest).await;
            self.recorder.record(EventKind::PullEnded { pull, result: result.clone() });
            if let PullResult::Complete { is_correct, .. } = result {
                return self.recorder.record(EventKind::PullFinished {
                    digest,
                    attempts: attempt_number + 1,
                    whole: is_correct,
                });
            }
            pause(300).await;
        }
        self.recorder.record(EventKind::PullFinished { digest, attempts: MAX_ATTEMPTS, whole: false });
    }
}

async fn attempt(gateway: &str, path: &str, digest: &Digest) -> PullResult {
    let no_answer = |reason: &str| PullResult::NoAnswer(reason.to_owned());
    let Ok(connected) = timeout(CONNECT_TIMEOUT, TcpStream::connect((gateway, GATEWAY_PORT))).await else {
        return no_answer("connection timeout");
    };
    let Ok(stream) = connected else { return no_answer("connection failed") };
    let Ok((mut sender, connection)) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await else {
        return no_answer("HTTP handshake failed");
    };
    let connection = tokio::spawn(connection);
    let result = request(&mut sender, gateway, path, digest).await;
    connection.abort();
    result
}

async fn request(
    sender: &mut hyper::client::conn::http1::SendRequest<Empty<Bytes>>,
    gateway: &str,
    path: &str,
    digest: &Digest,
) -> PullResult {
    let uri = format!("/v2/virtual_registries/container/1/{REPOSITORY}/{path}");
    let request = Request::get(uri).header("host", gateway).body(Empty::new()).expect("a request");
    let mut response = match timeout(HEADERS_TIMEOUT, sender.send_request(request)).await {
        Ok(Ok(response)) => response,
        Ok(Err(_)) => return PullResult::NoAnswer("no answer".to_owned()),
        Err(_) => return PullResult::NoAnswer("timeout before the headers".to_owned()),
    };
    if !response.status().is_success() {
        return PullResult::Status(response.status().as_u16());
    }
    let mut body = Vec::new();
    loop {
        match timeout(READ_TIMEOUT, response.frame()).await {
            Ok(Some(Ok(frame))) => body.extend_from_slice(&frame.into_data().unwrap_or_default()),
            Ok(None) => break,
            Ok(Some(Err(_))) | Err(_) => return PullResult::Partial { bytes: body.len() as u64 },
        }
    }
    PullResult::Complete { is_correct: Digest::sha256(&body) == *digest, bytes: body.len() as u64 }
}
