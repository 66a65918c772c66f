//! Two gateways with their upstreams, clients and operator. Every request without a host is judged by the oracle.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use reqwest::Method;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Command, UpdateRegistry};
use roadstead_synthetic::image::Image;
use serde_json::{Value, json};

use super::ledger::{Event, Ledger, Publication, Pull, Repository, Request, Tag};
use super::oracle;
use super::origins::{Failure, Host, Origin, Origins, signature_tag};
use crate::support::api::{ApiFixture, Reply, v4};
use crate::support::gateway::{Answer, OtherGateway, eventually};
use crate::support::random::Random;

/// The TTL of the seeds that have GitLab's treatment of tags. Gateways share their answers at this length.
const LONG_TTL: Duration = Duration::from_mins(10);
/// Passes before each request. It outlasts the TTL, and every pause after a failure.
const PAUSE: Duration = Duration::from_mins(20);
const TOKEN: (&str, &str) = ("authorization", "Bearer rst_admin");

/// How the operator makes a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interface {
    /// `/api/v4`, which cannot confirm anything.
    GitLab,
    /// `/api/v1`, which refuses the change if it has hazards.
    Cautious,
    /// `/api/v1`, with all hazards accepted.
    Confirming,
}

impl Interface {
    pub(super) const ALL: [Self; 3] = [Self::GitLab, Self::Cautious, Self::Confirming];
}

pub(super) struct Cluster {
    pub(super) ledger: Ledger,
    pub(super) random: Random,
    api: ApiFixture,
    second: OtherGateway,
    origins: Origins,
    ids: BTreeMap<Origin, u64>,
    images_built: u64,
}

/// Setup and bookkeeping.
impl Cluster {
    pub(super) async fn start(seed: u64, random: Random) -> Self {
        let api = ApiFixture::open().await;
        let origins = Origins::start().await;

        let mut ids = BTreeMap::new();
        for origin in Origin::all() {
            let mut fields = origins.fields(origin);
            if !seed.is_multiple_of(2) {
                fields["ttl_seconds"] = json!(LONG_TTL.as_secs());
                fields["on_not_found"] = json!("stale");
            }
            ids.insert(origin, api.admin().post("/api/v1/upstreams", fields).await.id());
        }

        let second = api.gateway.second_gateway().await;
        Self { ledger: Ledger { seed, ..Ledger::default() }, random, api, second, origins, ids, images_built: 0 }
    }

    /// Turns to a new repository, in a registry with this order.
    pub(super) async fn begin(&mut self, namespace: &str, order: Vec<Origin>) {
        self.heal();
        self.settle().await;
        self.origins.take_requests();

        let name = format!("{namespace}/image-{}", self.ledger.steps.len());
        self.log(format!("\nthe repository is {name}"));
        self.ledger.repository = Repository { name, ..Repository::default() };
        self.set_order(order, Interface::Confirming).await;
    }

    fn log(&mut self, step: String) {
        self.ledger.steps.push(step);
    }

    fn bases(&self) -> [String; 2] {
        [self.api.gateway.base(), self.second.base().to_owned()]
    }

    /// Waits until both gateways have recorded their results, and know all changes so far. Changes arrive in order, and
    /// `explain` waits for the latest change of the configuration.
    async fn settle(&self) {
        self.api.gateway.all_recorded().await;
        eventually("the second gateway has recorded", async || self.second.counted("roadstead_unrecorded", " 0").await)
            .await;

        let description = Some(format!("step {}", self.ledger.steps.len()).parse().ok());
        let update = UpdateRegistry { description, ..UpdateRegistry::of(RegistryId(2)) };
        self.api.gateway.meta.propose(Command::UpdateRegistry(update)).await.unwrap();
        for base in self.bases() {
            let url = format!("{base}/api/v1/explain?registry_id=1&image=unused:1");
            let is_current = async || self.api.gateway.request_url(Method::GET, &url, &[TOKEN]).await.status == 200;
            eventually("the gateway is up to date", is_current).await;
        }
    }

    /// The upstreams that have been told the repository's name since the last call.
    fn take_asked(&self) -> BTreeSet<Origin> {
        let requests = self.origins.take_requests().into_iter();
        requests.filter(|(_, name)| *name == self.ledger.repository.name).map(|(origin, _)| origin).collect()
    }
}

/// Publishers, and failures.
impl Cluster {
    pub(super) fn publish(&mut self, host: Host, tag: Tag) -> usize {
        self.images_built += 1;
        let image = Image::builder(self.images_built).layers(&[64]).build();
        self.origins.publish(host, &self.ledger.repository.name, tag, &image);

        let number = self.ledger.repository.images.len();
        self.ledger.repository.images.push(Publication { host, tag, image });
        self.log(format!("{host:?} publishes image {number} as {tag}"));
        number
    }

    pub(super) fn fail(&mut self, origin: Origin, failure: Failure) {
        self.log(format!("{origin:?} fails: {failure:?}"));
        self.origins.fail(origin, failure);
        self.ledger.failing.insert(origin);
    }

    pub(super) fn heal(&mut self) {
        for origin in std::mem::take(&mut self.ledger.failing) {
            self.log(format!("{origin:?} recovers"));
            self.origins.heal(origin);
        }
    }
}

/// Clients.
impl Cluster {
    /// Sends a request to a random gateway when all TTLs have ended, and judges the response.
    pub(super) async fn request(&mut self, request: Request) {
        // Without a source, a request by digest may or may not decide it.
        let decides_source = matches!(request, Request::Tag(_) | Request::TagList);
        if self.ledger.repository.is_undecided || (!decides_source && self.ledger.binding_source().is_none()) {
            return;
        }

        self.api.gateway.clock.advance(PAUSE);
        let gateway = self.random.below(2);
        let pull = self.send(gateway, request).await;
        oracle::judge(&mut self.ledger, &pull);

        if pull.image.is_some() && self.ledger.failing.is_empty() && self.random.below(3) == 0 {
            let again = self.send(gateway, request).await;
            oracle::a_fresh_tag_asks_nobody(&mut self.ledger, &pull, &again);
        }
    }

    async fn send(&mut self, gateway: usize, request: Request) -> Pull {
        let base = &self.bases()[gateway];
        let repository = &self.ledger.repository;
        let image = |number: usize| &repository.images[number].image;
        let answer = match request {
            Request::Tag(tag) => self.get(base, &format!("manifests/{tag}")).await,
            Request::TagList => self.get(base, "tags/list").await,
            Request::WarmUp(tag) => self.warm_up(base, tag).await,
            Request::Manifest(number) => self.get(base, &format!("manifests/{}", image(number).digest())).await,
            Request::Layer(number) => self.get(base, &format!("blobs/{}", image(number).layers()[0].digest())).await,
            Request::Referrers(number) => self.get(base, &format!("referrers/{}", image(number).digest())).await,
            Request::Signature(number) => {
                self.get(base, &format!("manifests/{}", signature_tag(image(number).digest()))).await
            }
        };
        self.settle().await;

        let image = repository.images.iter().position(|published| published.image.digest() == answer.digest());
        let image = image.filter(|_| matches!(request, Request::Tag(_)));
        let supplier = if answer.status == 200 { supplier(repository, request, &answer, image) } else { None };
        let pull = Pull { request, status: answer.status.as_u16(), supplier, image, asked: self.take_asked() };

        let error = if answer.status == 200 { "".into() } else { String::from_utf8_lossy(&answer.body) };
        self.log(format!("gateway {gateway}: {pull:?} {error}"));
        pull
    }

    async fn get(&self, base: &str, path: &str) -> Answer {
        let url = format!("{base}/v2/virtual_registries/container/1/{}/{path}", self.ledger.repository.name);
        self.api.gateway.request_url(Method::GET, &url, &[TOKEN]).await
    }

    async fn warm_up(&self, base: &str, tag: Tag) -> Answer {
        let url = format!("{base}/api/v1/registries/1/warm_up");
        let body = json!({ "images": [format!("{}:{tag}", self.ledger.repository.name)] }).to_string();
        let headers = [TOKEN, ("content-type", "application/json")];
        Answer::of(self.api.gateway.send_body(Method::POST, &url, &headers, body).await.unwrap()).await
    }

    /// Pulls a tag with a host in its name. That fills the cache with the host's image, but has no effect on the source.
    pub(super) async fn pull_with_host(&mut self, host: Host, tag: Tag) {
        self.api.gateway.clock.advance(PAUSE);
        let path = format!("{}/{}/manifests/{tag}", host.name(), self.ledger.repository.name);
        let answer = self.api.gateway.request(Method::GET, &path, &[TOKEN]).await;
        self.settle().await;

        let asked = self.take_asked();
        self.log(format!("{path}: {}, asked {asked:?}", answer.status));
        self.ledger.check(asked.iter().all(|origin| origin.host() == host), "a name with a host goes only there");

        let upstreams = self.ledger.upstreams_of(host);
        if !upstreams.is_empty() && self.ledger.failing.is_empty() {
            let repository = &self.ledger.repository;
            let expected = repository.image_at(host, tag).map(|number| repository.images[number].image.digest());
            let served = (answer.status == 200).then(|| answer.digest());
            self.ledger.check(served.as_deref() == expected, "a name with a host does not read the source");
        }
    }
}

/// The host whose content a successful response has.
fn supplier(repository: &Repository, request: Request, answer: &Answer, image: Option<usize>) -> Option<Host> {
    let list =
        |key: &str| serde_json::from_slice::<Value>(&answer.body).unwrap()[key].as_array().cloned().unwrap_or_default();
    match request {
        Request::Tag(_) => Some(repository.images[image.expect("a tag resolves to a published image")].host),
        Request::TagList => Host::ALL.into_iter().find(|host| list("tags").contains(&json!(host.marker()))),
        Request::WarmUp(_) => None,
        Request::Referrers(_) if list("manifests").is_empty() => None,
        Request::Manifest(number)
        | Request::Layer(number)
        | Request::Referrers(number)
        | Request::Signature(number) => Some(repository.images[number].host),
    }
}

/// The operator.
impl Cluster {
    /// Moves an upstream to an index in the order, and links it first if necessary.
    pub(super) async fn place(&mut self, origin: Origin, index: usize, interface: Interface) {
        let mut order = self.ledger.order.clone();
        order.retain(|other| *other != origin);
        let index = index.min(order.len());
        order.insert(index, origin);
        if interface != Interface::GitLab {
            return self.set_order(order, interface).await;
        }

        if !self.ledger.order.contains(&origin) {
            let fields = json!({ "registry_id": 1, "upstream_id": self.ids[&origin] });
            succeeds(self.api.admin().post(&v4("registry_upstreams"), fields).await);
        }
        succeeds(self.api.admin().patch(&self.link(origin).await, json!({ "position": index + 1 })).await);
        self.reordered(order, interface).await;
    }

    pub(super) async fn unlink(&mut self, origin: Origin, interface: Interface) {
        let mut order = self.ledger.order.clone();
        order.retain(|other| *other != origin);
        if interface != Interface::GitLab {
            return self.set_order(order, interface).await;
        }

        succeeds(self.api.admin().delete(&self.link(origin).await).await);
        self.reordered(order, interface).await;
    }

    /// The path of an upstream's link with the registry.
    async fn link(&self, origin: Origin) -> String {
        let registry = self.api.admin().get(&v4("registries/1")).await.body;
        let links = registry["registry_upstreams"].as_array().unwrap();
        let link = links.iter().find(|link| link["upstream_id"] == self.ids[&origin]).unwrap();
        v4(&format!("registry_upstreams/{}", link["id"]))
    }

    async fn set_order(&mut self, order: Vec<Origin>, interface: Interface) {
        let ids: Vec<u64> = order.iter().map(|origin| self.ids[origin]).collect();
        let url = format!("{}/api/v1/registries/1/upstreams", self.api.gateway.base());
        let mut headers = vec![TOKEN, ("content-type", "application/json")];
        if interface == Interface::Confirming {
            headers.push(("x-accept-hazards", "all"));
        }

        let body = json!({ "upstream_ids": ids }).to_string();
        let reply = Reply::of(self.api.gateway.send_body(Method::PUT, &url, &headers, body).await.unwrap()).await;
        if interface == Interface::Cautious && reply.status == 409 {
            return self.log(format!("the order {order:?} is refused"));
        }

        succeeds(reply);
        let was_displaced = self.ledger.is_displaced();
        self.reordered(order, interface).await;
        let is_at_risk = !was_displaced && self.ledger.is_displaced() && self.ledger.repository.is_private();
        self.ledger.check(!is_at_risk || self.ledger.repository.is_undecided, "displacing a private name is a hazard");
    }

    async fn reordered(&mut self, order: Vec<Origin>, interface: Interface) {
        self.log(format!("the order becomes {order:?} ({interface:?})"));
        self.ledger.reorder(order, interface == Interface::Confirming);
        self.settle().await;
    }

    /// Purges the caches of all upstreams.
    pub(super) async fn purge(&mut self, interface: Interface) {
        self.log(format!("the cache is purged ({interface:?})"));
        for id in self.ids.values() {
            succeeds(self.api.admin().delete(&path(interface, &format!("upstreams/{id}/cache"))).await);
        }

        self.ledger.repository.events.insert(Event::Emptied);
        self.settle().await;
    }

    /// Deletes all entries of the repository, and the tags that a purge has left.
    pub(super) async fn delete_entries(&mut self, interface: Interface) {
        self.log(format!("the entries are deleted ({interface:?})"));
        for id in self.ids.values() {
            for reserved in [false, true] {
                let query = format!("search={}/&reserved={reserved}&per_page=100", self.ledger.repository.name);
                let entries = self.api.admin().get(&v4(&format!("upstreams/{id}/cache_entries?{query}"))).await;
                for entry in entries.each("id") {
                    let entry = path(interface, &format!("cache_entries/{}", entry.as_str().unwrap()));
                    let reply = self.api.admin().delete(&entry).await;
                    // A tag takes its content with it.
                    assert!(matches!(reply.status, 204 | 404), "{reply:?}");
                }
            }
        }

        self.ledger.repository.events.insert(Event::Emptied);
        self.ledger.repository.has_lost_entries = true;
        self.settle().await;
    }

    pub(super) async fn forget_source(&mut self) {
        if self.ledger.repository.source.is_none() || self.ledger.repository.is_undecided {
            return;
        }

        self.log("the source is forgotten".to_owned());
        let fields = json!({ "names": [self.ledger.repository.name] });
        succeeds(self.api.admin().post("/api/v1/registries/1/forget_sources", fields).await);
        self.ledger.forget_source(Event::Forgotten);
        self.settle().await;
    }

    /// Restarts both gateways, so that neither has a source in memory.
    pub(super) async fn restart(&mut self) {
        self.log("the gateways restart".to_owned());
        self.api.gateway.restart().await;
        self.second.begin_stop();
        self.second.ended().await;
        self.second = self.api.gateway.second_gateway().await;

        self.ledger.repository.events.insert(Event::Restarted);
        self.settle().await;
    }
}

fn path(interface: Interface, path: &str) -> String {
    if interface == Interface::GitLab { v4(path) } else { format!("/api/v1/{path}") }
}

#[track_caller]
fn succeeds(reply: Reply) {
    assert!(reply.status < 300, "{reply:?}");
}
