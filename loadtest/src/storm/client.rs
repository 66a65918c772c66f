//! Sends one request and records its answer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt as _;
use reqwest::{Client, Method, Response};

use super::observed::{BodyEnd, ClientRequest, Object, Phase, ReceivedAnswer, RequestOutcome, RequestResult};
use super::pace::Pace;
use super::scenario::{ClientPlan, Errand};
use crate::image::Image;
use crate::puller::accept;

/// The longest wait for headers or the next byte: 1.5 times the gateway's timeout for an upstream.
const READ_TIMEOUT: Duration = Duration::from_secs(45);

/// How many blobs a client fetches in parallel, as containerd does.
const PARALLEL_BLOBS: usize = 3;

/// How much of an error body is read.
const ERROR_BYTES: usize = 64 * 1024;

/// An image with its bytes, for comparison.
#[derive(Debug)]
pub(super) struct ExpectedImage {
    pub(super) repository: String,
    pub(super) tag: String,
    pub(super) image: Image,
    pub(super) blobs: Vec<Bytes>,
}

/// State that all clients share. They share no connections.
#[derive(Clone, Debug)]
pub(super) struct Puller {
    pub(super) http: Client,
    /// The URL prefix before the repository.
    pub(super) base: String,
    pub(super) images: Arc<Vec<ExpectedImage>>,
}

/// How a client reads a body.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReadOptions {
    rate: Option<u64>,
    leaves_after: Option<u64>,
}

impl Puller {
    /// Runs all requests of one client of the scenario.
    pub(super) async fn play(&self, number: usize, plan: &ClientPlan) -> Vec<RequestResult> {
        let options = ReadOptions { rate: plan.rate, leaves_after: plan.leaves_after };
        let request = |object| ClientRequest {
            phase: Phase::Storm,
            client: number,
            image: plan.image,
            object,
            head: false,
            range: None,
        };
        match &plan.errand {
            Errand::PullTag => self.pull(request(Object::Tag), options).await,
            Errand::PullDigest => self.pull(request(Object::Manifest), options).await,
            Errand::Blob(blob) => vec![self.send(request(Object::Blob(*blob)), options).await],
            Errand::Ranges(blob, ranges) => {
                let mut results = Vec::new();
                for range in ranges {
                    let range_request = ClientRequest { range: Some(*range), ..request(Object::Blob(*blob)) };
                    results.push(self.send(range_request, options).await);
                }
                results
            }
            Errand::Heads => {
                let blobs = (0..self.images[plan.image].blobs.len()).map(Object::Blob);
                let mut results = Vec::new();
                for object in std::iter::once(Object::Tag).chain(blobs) {
                    results.push(self.send(ClientRequest { head: true, ..request(object) }, options).await);
                }
                results
            }
        }
    }

    /// Pulls the manifest, then configuration and layers in parallel.
    pub(super) async fn pull(&self, manifest: ClientRequest, options: ReadOptions) -> Vec<RequestResult> {
        let first = self.send(manifest, options).await;
        if !first.is_whole() {
            return vec![first];
        }
        let blobs = 0..self.images[manifest.image].blobs.len();
        let blobs = blobs.map(|blob| self.send(ClientRequest { object: Object::Blob(blob), ..manifest }, options));
        // Collected first, because the compiler cannot prove that the lazy closure is general enough.
        let blobs: Vec<_> = blobs.collect();
        let mut results: Vec<RequestResult> =
            futures::stream::iter(blobs).buffer_unordered(PARALLEL_BLOBS).collect().await;
        results.insert(0, first);
        results
    }

    async fn send(&self, request: ClientRequest, options: ReadOptions) -> RequestResult {
        let began = Instant::now();
        let image = &self.images[request.image];
        let (path, expected) = match request.object {
            Object::Tag => (format!("manifests/{}", image.tag), image.image.manifest().bytes().clone()),
            Object::Manifest => (format!("manifests/{}", image.image.digest()), image.image.manifest().bytes().clone()),
            Object::Blob(blob) => {
                let digest = image.image.blobs().nth(blob).map(|blob| blob.digest()).unwrap_or_default();
                (format!("blobs/{digest}"), image.blobs[blob].clone())
            }
        };
        let method = if request.head { Method::HEAD } else { Method::GET };
        let mut builder = self.http.request(method, format!("{}/{}/{path}", self.base, image.repository));
        builder = builder.header("accept", accept());
        if let Some((first, last)) = request.range {
            builder = builder.header("range", format!("bytes={first}-{last}"));
        }
        let outcome = match tokio::time::timeout(READ_TIMEOUT, builder.send()).await {
            Err(_) => RequestOutcome::Hung { after: None },
            Ok(Err(error)) => RequestOutcome::NoAnswer(crate::puller::reason(&error)),
            Ok(Ok(response)) => receive(response, &request, &expected, options).await,
        };
        RequestResult { request, outcome, millis: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX) }
    }
}

impl RequestResult {
    /// Whether the whole requested content arrived correctly.
    pub(super) fn is_whole(&self) -> bool {
        matches!(&self.outcome, RequestOutcome::Answer(answer)
            if answer.end == BodyEnd::Clean && answer.first_wrong.is_none() && (200..300).contains(&answer.status))
    }
}

async fn receive(
    response: Response,
    request: &ClientRequest,
    expected: &Bytes,
    options: ReadOptions,
) -> RequestOutcome {
    let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
    let status = response.status().as_u16();
    let mut answer = ReceivedAnswer {
        status,
        digest: header("docker-content-digest"),
        length: header("content-length").and_then(|text| text.parse().ok()),
        content_range: header("content-range"),
        has_retry_after: header("retry-after").is_some_and(|text| text.parse::<u64>().is_ok()),
        cache_status: header("cache-status"),
        ..ReceivedAnswer::default()
    };
    if request.head {
        return RequestOutcome::Answer(answer);
    }
    if !response.status().is_success() {
        return read_error(response, answer).await;
    }
    let start = match (status, request.range) {
        (206, Some((first, _))) => usize::try_from(first).unwrap_or(usize::MAX).min(expected.len()),
        _ => 0,
    };
    read_body(response, &mut answer, &expected[start..], options).await
}

/// Reads a body to its end, or until the client disconnects.
async fn read_body(
    mut response: Response,
    answer: &mut ReceivedAnswer,
    expected: &[u8],
    options: ReadOptions,
) -> RequestOutcome {
    let mut pace = options.rate.map(|rate| Pace::new(rate, Instant::now()));
    loop {
        if options.leaves_after.is_some_and(|after| answer.received >= after) {
            answer.end = BodyEnd::Left;
            break;
        }
        let chunk = match tokio::time::timeout(READ_TIMEOUT, response.chunk()).await {
            Err(_) => return RequestOutcome::Hung { after: Some(answer.received) },
            Ok(Ok(Some(chunk))) => chunk,
            Ok(Ok(None)) => break,
            Ok(Err(error)) => {
                answer.end = BodyEnd::Broken(crate::puller::reason(&error));
                break;
            }
        };
        let at = usize::try_from(answer.received).unwrap_or(usize::MAX).min(expected.len());
        if answer.first_wrong.is_none() {
            let wrong = first_difference(&chunk, &expected[at..]);
            answer.first_wrong = wrong.map(|wrong| answer.received + wrong as u64);
        }
        answer.received += chunk.len() as u64;
        if let Some(pace) = &mut pace {
            tokio::time::sleep(pace.record(chunk.len(), Instant::now())).await;
        }
    }
    RequestOutcome::Answer(std::mem::take(answer))
}

/// The offset of the first byte that differs from the expected ones or lies beyond their end.
fn first_difference(chunk: &[u8], expected: &[u8]) -> Option<usize> {
    let common = chunk.len().min(expected.len());
    if chunk[..common] != expected[..common] {
        return (0..common).find(|index| chunk[*index] != expected[*index]);
    }
    (chunk.len() > common).then_some(common)
}

/// Reads the error code from a body in the format of the distribution specification.
async fn read_error(mut response: Response, mut answer: ReceivedAnswer) -> RequestOutcome {
    let mut body = Vec::new();
    loop {
        match tokio::time::timeout(READ_TIMEOUT, response.chunk()).await {
            Err(_) => return RequestOutcome::Hung { after: Some(answer.received) },
            Ok(Ok(Some(chunk))) if body.len() < ERROR_BYTES => body.extend_from_slice(&chunk),
            Ok(Ok(_)) => break,
            Ok(Err(error)) => {
                answer.end = BodyEnd::Broken(crate::puller::reason(&error));
                break;
            }
        }
        answer.received = body.len() as u64;
    }
    let error: Option<serde_json::Value> = serde_json::from_slice(&body).ok();
    let code = error.as_ref().and_then(|error| error.pointer("/errors/0/code")?.as_str());
    answer.error_code = code.map(str::to_owned);
    RequestOutcome::Answer(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_difference_is_found() {
        assert_eq!(first_difference(b"abc", b"abcdef"), None);
        assert_eq!(first_difference(b"abX", b"abcdef"), Some(2));
        assert_eq!(first_difference(b"abcd", b"abc"), Some(3));
        assert_eq!(first_difference(b"", b""), None);
    }
}
