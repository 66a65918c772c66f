//! Plays the runs that [`crate::origin`] judges. The upstream is created with nothing but a name and an address.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

use http::{Method, Request};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::cluster::{ADMIN_TOKEN, Cluster, Connections, GATEWAYS, Reading};
use crate::environment::{Environment, SILENCE, State};
use crate::history::{History, Meaning, Statement, Step, Target};
use crate::origin::{Action, FAILING_LASTS, Health, Outcome, PLATFORMS, Visit};
use crate::plan::{self, Change, DURATION, Disturbance, Name, Product, Quirk, RegistryChange, SignIn, names, pick};
use crate::registry::{Registry, header};
use crate::settings::{Seconds, Settings, Upstream};

/// How long after a change at the origin the clients begin.
const AFTER_CHANGE: Seconds = 2.0;
const VISITS_PER_ROUND: usize = 3;
/// What a 429 asks for during an outage.
const RETRY_AFTER: u16 = 5;
/// How many rounds the origin is unsteady for.
const UNSTEADY_ROUNDS: usize = 16;
/// How often a client tries a pull while the host of the layers is down.
const ATTEMPTS: usize = 4;

struct Run<'a, C> {
    env: &'a Environment,
    connections: Connections<'a, C>,
    random: StdRng,
    /// The images that each tag has pointed to, the newest last.
    pushed: BTreeMap<Name, Vec<usize>>,
    has_digest_in_head: bool,
    health: Health,
}

/// Runs random pushes, moves, deletions, restarts, single faults and outages against a cluster with the default settings.
/// At the end, the origin answers 404 or 401 for a sixtieth of `last_outage`, and then 503 for `last_outage`.
///
/// # Errors
/// If a call of the management API or a restart fails.
pub async fn play_with_defaults(
    seed: u64,
    last_outage: Duration,
    env: &Environment,
    cluster: &impl Cluster,
) -> io::Result<History> {
    let mut random = StdRng::seed_from_u64(seed);
    let sign_in = if seed.is_multiple_of(2) { SignIn::Open } else { SignIn::AnonymousToken };
    let product = Product { sign_in, budget: None, redirects: seed % 4 != 3, ..plan::product(&mut random) };
    let registry = Registry::new(env.port, 0, 0, product);
    let fields = json!({ "name": "origin", "url": registry.url, "host_only": false });
    env.state().registries.push(registry);
    env.state().history.products.push(product);

    let mut connections = Connections::new(cluster);
    connections.call(0, "PUT", "v1/registries/1/upstreams", &json!({ "upstream_ids": [] })).await?;
    connections.call(0, "POST", "v1/registries/1/upstreams", &fields).await?;

    let has_digest_in_head = !matches!(product.quirk, Some(Quirk::NoHead | Quirk::NoDigest));
    let mut run = Run { env, connections, random, pushed: BTreeMap::new(), has_digest_in_head, health: Health::Up };
    run.record(Change::Create, 0.0);
    for share in [0.3, 0.7, 0.95] {
        while env.now() < share * DURATION {
            run.round().await?;
        }
        run.outage().await?;
    }
    run.round().await?;
    run.unsteady_rounds().await?;
    if product.redirects {
        run.outage_of_layer_host().await?;
    }

    env.state().registries[0].lose_content();
    run.health = if sign_in == SignIn::Open { Health::Empty } else { Health::Denying };
    run.keep_repeating_pulls(last_outage / 60).await?;
    run.change(RegistryChange::Disturb(Some(Disturbance::ServerError)));
    run.health = Health::Down;
    run.keep_repeating_pulls(last_outage).await?;
    Ok(std::mem::take(&mut env.state().history))
}

impl<C: Cluster> Run<'_, C> {
    fn name(&mut self) -> Name {
        names()[pick(&mut self.random, &[0, 0, 0, 0, 1, 1, 2, 3])]
    }

    fn change(&self, change: RegistryChange) {
        let State { registries, catalog, .. } = &mut *self.env.state();
        registries[0].change(change, catalog);
    }

    /// Pushes a new image for both platforms, or moves the tag back to an earlier one.
    fn push(&mut self, name: Name, moves_back: bool) {
        let State { registries, catalog, .. } = &mut *self.env.state();
        let pushed = self.pushed.entry(name).or_default();
        let platforms = if moves_back && !pushed.is_empty() {
            catalog.objects[pick(&mut self.random, pushed)].children.clone()
        } else {
            PLATFORMS.map(|architecture| catalog.image_for(architecture)).into()
        };
        pushed.push(catalog.index(platforms.clone()));
        registries[0].tag(name.0, name.1, platforms, catalog);
    }

    async fn restart(&mut self) -> io::Result<()> {
        let (began, gateway) = (self.env.now(), self.random.random_range(..GATEWAYS));
        self.connections.cluster.restart(gateway).await?;
        self.record(Change::Restart(gateway), began);
        Ok(())
    }

    /// Records a step of the operator, for the promises about upstream requests.
    fn record(&self, change: Change, began: Seconds) {
        let upstream = Upstream {
            number: 0,
            registry: 0,
            ttl: 1.0,
            stale_if_error: Seconds::INFINITY,
            serves_deleted: false,
            skips_faults: false,
            denies: None,
            owns: None,
        };
        let settings = Settings { upstreams: vec![upstream], orders: [vec![0], Vec::new()] };
        let step = Step { began, ended: self.env.now(), upstream: 0, change, settings };
        self.env.state().history.steps.push(step);
    }

    /// One change, and some clients. The first of them asks for the tag that has changed.
    async fn round(&mut self) -> io::Result<()> {
        let mut name = self.name();
        match self.random.random_range(0..20) {
            0..=9 => self.push(name, false),
            10 | 11 => self.push(name, true),
            12..=14 if self.pushed.contains_key(&name) => self.change(RegistryChange::Delete(name)),
            15 => self.restart().await?,
            _ => {}
        }
        self.env.wait_until(self.env.now() + AFTER_CHANGE).await;

        if self.health == Health::Unsteady {
            self.env.state().registries[0].mishaps = mishaps(&mut self.random);
        }
        for _ in 0..VISITS_PER_ROUND {
            let actions =
                [Action::LookUp, Action::LookUp, Action::Pull(0), Action::Pull(0), Action::Pull(1), Action::List];
            let action = pick(&mut self.random, &actions);
            self.visit(name, action).await?;
            name = self.name();
        }
        Ok(())
    }

    /// Plays rounds that each meet some mishaps, and waits until the gateways have forgotten the last ones.
    async fn unsteady_rounds(&mut self) -> io::Result<()> {
        self.health = Health::Unsteady;
        for _ in 0..UNSTEADY_ROUNDS {
            self.round().await?;
        }

        self.env.state().registries[0].mishaps.clear();
        self.env.wait_until(self.env.now() + SILENCE + FAILING_LASTS).await;
        self.health = Health::Up;
        Ok(())
    }

    /// Moves a tag while its new layers cannot be downloaded. Only the last attempt to pull it has to succeed.
    async fn outage_of_layer_host(&mut self) -> io::Result<()> {
        let name = names()[0];
        self.push(name, false);
        self.env.wait_until(self.env.now() + AFTER_CHANGE).await;
        for platform in 0..PLATFORMS.len() {
            self.visit(name, Action::Pull(platform)).await?;
        }
        self.env.wait_until(self.env.now() + AFTER_CHANGE).await;

        self.change(RegistryChange::Disturb(Some(Disturbance::LayerHostDown)));
        self.health = Health::WithoutLayers;
        self.push(name, false);
        let gateway = self.random.random_range(..GATEWAYS);
        for attempt in 1..=ATTEMPTS {
            self.env.wait_until(self.env.now() + AFTER_CHANGE).await;
            let visit = self.visit_at(gateway, name, Action::Pull(0)).await?;
            if matches!(visit.outcome, Outcome::Image(_)) || attempt == ATTEMPTS {
                self.env.state().history.visits.push(visit);
                break;
            }
        }

        self.recover(0.0).await;
        self.visit(name, Action::Pull(0)).await
    }

    /// Lets the origin fail right after a round, tries every action, and waits until the gateways ask it again.
    async fn outage(&mut self) -> io::Result<()> {
        use Disturbance::{ClosedConnection, Firewall, Page, RateLimit, ServerError, Silence};

        let kinds = [
            ServerError,
            ServerError,
            ClosedConnection,
            Silence,
            RateLimit(RETRY_AFTER),
            Page(403),
            Page(404),
            Firewall,
        ];
        let disturbance = pick(&mut self.random, &kinds);
        self.change(RegistryChange::Disturb(Some(disturbance)));
        self.health = Health::Down;
        if self.random.random() {
            self.restart().await?;
        }
        self.env.wait_until(self.env.now() + AFTER_CHANGE).await;
        self.repeat_pulls().await?;

        self.recover(if disturbance == Silence { SILENCE } else { 0.0 }).await;
        Ok(())
    }

    /// Ends an outage, and waits until the gateways ask the origin for everything again. `aftermath` is how long requests
    /// from the outage may go on failing.
    async fn recover(&mut self, aftermath: Seconds) {
        self.change(RegistryChange::Disturb(None));
        self.health = Health::Up;
        self.env.wait_until(self.env.now() + FAILING_LASTS + aftermath).await;
    }

    /// Repeats each pull that has ever succeeded, and looks up and lists its tag.
    async fn repeat_pulls(&mut self) -> io::Result<()> {
        let mut pulled: Vec<(Name, Action)> = Vec::new();
        for visit in &self.env.state().history.visits {
            let is_pull = matches!((visit.action, &visit.outcome), (Action::Pull(_), Outcome::Image(_)));
            let actions = [visit.action, Action::LookUp, Action::List].map(|action| (visit.name, action));
            for action in actions {
                if is_pull && !pulled.contains(&action) {
                    pulled.push(action);
                }
            }
        }
        for (name, action) in pulled {
            self.visit(name, action).await?;
        }
        Ok(())
    }

    async fn keep_repeating_pulls(&mut self, duration: Duration) -> io::Result<()> {
        let began = self.env.now();
        for share in [0.0, 0.1, 0.5, 1.0] {
            self.env.wait_until(began + AFTER_CHANGE + share * duration.as_secs_f64()).await;
            self.repeat_pulls().await?;
        }
        Ok(())
    }

    async fn visit(&mut self, name: Name, action: Action) -> io::Result<()> {
        let gateway = self.random.random_range(..GATEWAYS);
        let visit = self.visit_at(gateway, name, action).await?;
        self.env.state().history.visits.push(visit);
        Ok(())
    }

    async fn visit_at(&mut self, gateway: usize, name: Name, action: Action) -> io::Result<Visit> {
        let env = self.env;
        let (method, path) = match action {
            Action::List => (Method::GET, "tags/list".to_owned()),
            Action::LookUp => (Method::HEAD, format!("manifests/v{}", name.1)),
            Action::Pull(_) => {
                (pick(&mut self.random, &[&Method::HEAD, &Method::GET]).clone(), format!("manifests/v{}", name.1))
            }
        };

        let began = env.now();
        let response = self.connections.send(gateway, request(method, name, &path), String::new()).await?;
        let answered = env.now();
        let image = env.state().catalog.find(header(response.headers(), "docker-content-digest"));
        let outcome = match (response.status().as_u16(), image, action) {
            (200, _, Action::List) => Outcome::Tags(tags(response.body())),
            (200, Some(image), Action::Pull(platform)) => self.download(name, image, platform).await?,
            (200, Some(image), _) => Outcome::Image(image),
            (404, ..) => Outcome::NotFound,
            (status, ..) => Outcome::Failed(status),
        };

        let State { registries, history, .. } = &mut *env.state();
        let at_origin = match action {
            Action::List => registries[0].tags(name.0).map(Outcome::Tags),
            _ => registries[0].image(name).map(Outcome::Image),
        };
        let is_download = |said: &&Statement| {
            (said.repository, said.target, &said.method) == (Some(name.0), Some(Target::Tag(name.1)), &Method::GET)
                && matches!(said.meaning, Meaning::Here(_))
        };
        let downloads = history.statements.iter().filter(|said| said.at > began).filter(is_download).count();
        Ok(Visit {
            began,
            answered,
            ended: env.now(),
            gateway,
            name,
            action,
            outcome,
            has_warning: response.headers().contains_key("warning"),
            cache_status: header(response.headers(), "cache-status").to_owned(),
            at_origin: at_origin.unwrap_or(Outcome::NotFound),
            health: self.health,
            pushed: self.pushed.get(&name).cloned().unwrap_or_default(),
            downloads: self.has_digest_in_head.then_some(downloads),
        })
    }

    /// Gets an index, the manifest of a platform and its blobs, each from a random gateway.
    async fn download(&mut self, name: Name, index: usize, platform: usize) -> io::Result<Outcome> {
        let manifest = self.env.state().catalog.objects[index].children[platform];
        let blobs = self.env.state().catalog.objects[manifest].children.clone();
        let blobs = blobs.into_iter().map(|blob| ("blobs", blob));
        for (kind, object) in [("manifests", index), ("manifests", manifest)].into_iter().chain(blobs) {
            let path = format!("{kind}/{}", self.env.state().catalog.objects[object].digest);
            let gateway = self.random.random_range(..GATEWAYS);
            let sent = self.connections.send_and_read(
                gateway,
                request(Method::GET, name, &path),
                String::new(),
                Reading::Fast,
            );
            // A body that breaks off differs from the object too.
            let (response, _) = sent.await?;
            if *response.body() != self.env.state().catalog.objects[object].bytes {
                return Ok(Outcome::Failed(response.status().as_u16()));
            }
        }
        Ok(Outcome::Image(index))
    }
}

/// What happens to the next requests. Most mishaps hit the first one, which usually revalidates a tag that has just moved.
fn mishaps(random: &mut StdRng) -> VecDeque<Option<Disturbance>> {
    use Disturbance::{ClosedConnection, RateLimit, ServerError, Silence, Slowness};

    let (disturbance, count) = pick(
        random,
        &[
            (ServerError, 1),
            (ServerError, 1),
            (ClosedConnection, 1),
            (Silence, 1),
            (Silence, 1),
            (Slowness, 1),
            (Slowness, 5),
            (RateLimit(1), 1),
            (RateLimit(1), 2),
            (RateLimit(1), 5),
            (ServerError, 3),
            (ServerError, 6),
        ],
    );
    let spared = pick(random, &[0, 0, 0, 1, 2, 4]);
    std::iter::repeat_n(None, spared).chain(std::iter::repeat_n(Some(disturbance), count)).collect()
}

fn request(method: Method, (repository, _): Name, path: &str) -> http::request::Builder {
    let uri = format!("/v2/virtual_registries/container/1/{repository}/{path}");
    Request::builder().method(method).uri(uri).header("authorization", format!("Bearer {ADMIN_TOKEN}"))
}

/// The numbers of the tags in a list.
fn tags(body: &[u8]) -> Vec<usize> {
    let list: Value = serde_json::from_slice(body).unwrap_or_default();
    let tags = list["tags"].as_array().into_iter().flatten();
    tags.filter_map(|tag| tag.as_str()?.strip_prefix('v')?.parse().ok()).collect()
}
