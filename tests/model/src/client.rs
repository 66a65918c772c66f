//! The requests of a client. Each round goes to a random gateway, as behind a load balancer.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use http::{Method, Request, Response};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;

use crate::catalog::Catalog;
use crate::cluster::{ADMIN_TOKEN, Cluster, Connections, GATEWAYS, Reading};
use crate::environment::Environment;
use crate::history::{Answer, Question, Target};
use crate::plan::{Client, DURATION, Habit, names, pick};
use crate::registry::header;

/// The end of a blob, which a gateway sends only after the digest check.
const HELD_BACK: usize = 64 * 1024;

/// The paths of a virtual registry before the repository: by number and by prefix.
pub(crate) type Addresses = [String; 2];

pub(crate) async fn run(client: &Client, env: &Environment, cluster: &impl Cluster, addresses: &Addresses) {
    let random = &mut StdRng::seed_from_u64(client.seed);
    let mut session = Session {
        env,
        connections: Connections::new(cluster),
        address: &addresses[client.seed as usize % addresses.len()],
    };
    let mut next = client.begins;
    let mut first_images = BTreeMap::new();
    let mut kept_blobs = BTreeSet::new();
    for _ in 0..client.rounds {
        if next > DURATION {
            return;
        }
        env.wait_until(next).await;
        let name = client.name.unwrap_or_else(|| pick(random, &names()));
        let question = Question {
            gateway: random.random_range(..GATEWAYS),
            virtual_registry: client.virtual_registry,
            method: if client.habit == Habit::HeadTag { Method::HEAD } else { Method::GET },
            repository: name.0,
            target: match (client.habit, first_images.get(&name)) {
                (Habit::ListTags, _) => Target::Tags,
                (Habit::ListReferrers, Some(image)) => Target::Referrers(*image),
                (Habit::PullByDigest, Some(image)) => Target::Manifest(*image),
                _ => Target::Tag(name.1),
            },
            range: None,
            has_token: client.habit != Habit::WithoutToken,
            parent: None,
        };
        if let Some(image) = session.ask(question.clone(), Reading::Fast).await {
            first_images.entry(name).or_insert(image);
            match client.habit {
                Habit::Pull | Habit::PullByDigest => session.pull_platform(random, &question, image).await,
                Habit::PullKeepingLayers => session.pull_missing(&question, image, &mut kept_blobs).await,
                _ => {}
            }
        }
        next = (next + client.interval).max(env.now());
    }
}

struct Session<'a, C> {
    env: &'a Environment,
    connections: Connections<'a, C>,
    address: &'a str,
}

impl<C: Cluster> Session<'_, C> {
    /// Requests one manifest of an index, and one of its blobs.
    async fn pull_platform(&mut self, random: &mut StdRng, first: &Question, index: usize) {
        let manifest = pick(random, &self.env.state().catalog.objects[index].children);
        let blobs = self.env.state().catalog.objects[manifest].children.clone();
        // These clients have the base layer from the first repository, so that the second one gets it only by a prefetch.
        let base = if first.repository == names()[0].0 { 1 } else { 2 };
        let blob = blobs[pick(random, &[0, base, base, 2, 2, 2])];
        let size = self.env.state().catalog.objects[blob].bytes.len();
        let question = |target, parent| Question { target, parent: Some(parent), ..first.clone() };
        if self.ask(question(Target::Manifest(manifest), index), Reading::Fast).await.is_some() {
            let method = if random.random_bool(0.15) { Method::HEAD } else { Method::GET };
            let range = (method == Method::GET && size > 0 && random.random_bool(0.3)).then(|| {
                let start = random.random_range(0..size);
                start..random.random_range(start + 1..=size + size / 4)
            });
            let reading = match random.random_range(0..8) {
                0 => Reading::Slow,
                1 if size > 1000 => Reading::LeavesAfter(size / 4),
                _ => Reading::Fast,
            };
            self.ask(Question { method, range, ..question(Target::Blob(blob), manifest) }, reading).await;
        }
    }

    /// Requests the first manifest of an index, and all of its blobs that are not among the `kept` ones.
    async fn pull_missing(&mut self, first: &Question, index: usize, kept: &mut BTreeSet<usize>) {
        let manifest = self.env.state().catalog.objects[index].children[0];
        let blobs = self.env.state().catalog.objects[manifest].children.clone();
        let question = |target, parent| Question { target, parent: Some(parent), ..first.clone() };
        if self.ask(question(Target::Manifest(manifest), index), Reading::Fast).await.is_none() {
            return;
        }
        for blob in blobs {
            if !kept.contains(&blob) {
                kept.extend(self.ask(question(Target::Blob(blob), manifest), Reading::Fast).await);
            }
        }
    }

    /// Records the answer to a question, and returns its content.
    async fn ask(&mut self, question: Question, reading: Reading) -> Option<usize> {
        let path = question.target.path(&self.env.state().catalog);
        let uri = format!("{}/{}/{path}", self.address, question.repository);
        let mut request = Request::builder().method(&question.method).uri(uri);
        if question.has_token {
            request = request.header("authorization", format!("Bearer {ADMIN_TOKEN}"));
        }
        if let Some(range) = &question.range {
            request = request.header("range", format!("bytes={}-{}", range.start, range.end - 1));
        }
        let began = self.env.now();
        let sent = self.connections.send_and_read(question.gateway, request, String::new(), reading).await;
        let (response, end) = sent.unwrap_or_else(|error| (Response::default(), Err(error)));
        let mut state = self.env.state();
        let is_success = response.status().is_success();
        let flaw = is_success.then(|| flaw(&question, &response, end.is_ok(), &state.catalog)).flatten();
        if flaw.is_none() && end.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {
            return None;
        }
        let status = if end.is_ok() || flaw == Some(Flaw::Final) { response.status().as_u16() } else { 0 };
        let is_right = is_success && end.is_ok() && flaw.is_none();
        let content = is_right.then(|| content(&question, &response, &state.catalog)).flatten();
        let error = match end {
            Err(error) => error.to_string(),
            Ok(()) if is_success => String::new(),
            Ok(()) => String::from_utf8_lossy(response.body()).into(),
        };
        let headers = response.headers();
        let first = content.as_ref().and_then(|content| content.first().copied());
        state.history.answers.push(Answer {
            began,
            ended: self.env.now(),
            question,
            status,
            // All tiers make the same promises.
            cache_status: header(headers, "cache-status")
                .trim_start_matches("roadstead; ")
                .replace("; detail=disk", ""),
            age: header(headers, "age").parse().ok(),
            retry_after: header(headers, "retry-after").parse().ok(),
            is_damaged: flaw == Some(Flaw::BeforeCheck),
            error,
            content,
        });
        first
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    /// The gateway could not know yet that the upstream had sent something wrong.
    BeforeCheck,
    Final,
}

/// Whether a successful response, or the part of it that was read, differs from the manifest or blob that it names.
fn flaw(question: &Question, response: &Response<Bytes>, is_complete: bool, catalog: &Catalog) -> Option<Flaw> {
    let named = catalog.find(header(response.headers(), "docker-content-digest"));
    let object = match (question.target, named) {
        (Target::Tags | Target::Referrers(_), _) => return None,
        (Target::Tag(_), Some(named)) => named,
        (Target::Manifest(object) | Target::Blob(object), Some(named)) if object == named => object,
        _ => return is_complete.then_some(Flaw::Final),
    };
    let bytes = &catalog.objects[object].bytes;
    let length = header(response.headers(), "content-length");
    let (part, is_framed) = match (&question.range, response.status().as_u16()) {
        (Some(range), 206) => {
            let part = range.start..range.end.min(bytes.len());
            let stated = format!("bytes {}-{}/{}", part.start, part.end - 1, bytes.len());
            (part, header(response.headers(), "content-range") == stated)
        }
        // Without the size, a gateway cannot serve a range.
        (range, status) => (0..bytes.len(), status == 200 && (range.is_none() || length.is_empty())),
    };
    let expected = if question.method == Method::HEAD { &[] } else { &bytes[part.clone()] };
    let body = response.body();
    let are_bytes_right = expected.starts_with(body);
    let is_whole = !is_complete || body.len() == expected.len();
    if are_bytes_right && is_whole && is_framed && (length.is_empty() || length.parse() == Ok(part.len())) {
        return None;
    }
    let has_end = !body.is_empty() && part.start + body.len() + HELD_BACK > bytes.len();
    let claims_all = is_complete && question.method == Method::GET && response.status() == 200;
    let is_blob = matches!(question.target, Target::Blob(_));
    Some(if is_blob && !claims_all && (are_bytes_right || !has_end) { Flaw::BeforeCheck } else { Flaw::Final })
}

/// The content of a response without a flaw.
fn content(question: &Question, response: &Response<Bytes>, catalog: &Catalog) -> Option<Vec<usize>> {
    let list = |key: &str| serde_json::from_slice::<Value>(response.body()).ok()?[key].as_array().cloned();
    match question.target {
        Target::Tags => list("tags")?.iter().map(|tag| tag.as_str()?.strip_prefix('v')?.parse().ok()).collect(),
        Target::Referrers(_) => {
            let referrers = list("manifests")?;
            let found = referrers.iter().map(|referrer| catalog.find(referrer["digest"].as_str()?));
            let mut found: Vec<usize> = found.collect::<Option<_>>()?;
            found.sort_unstable();
            Some(found)
        }
        _ => catalog.find(header(response.headers(), "docker-content-digest")).map(|object| vec![object]),
    }
}
