//! Plays the runs that [`crate::origin`] judges. The upstream is created with nothing but a name and an address.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

use futures::future::join_all;
use http::{Method, Request};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::catalog::Catalog;
use crate::cluster::{ADMIN_TOKEN, Cluster, Connections, GATEWAYS, Reading};
use crate::environment::{Environment, State};
use crate::history::{Fault, History, Meaning, Statement, Step, Target};
use crate::origin::{Action, Health, Outcome, PLATFORMS, Visit};
use crate::plan::{self, Change, Disturbance, Name, Product, Quirk, RegistryChange, SignIn, names, pick};
use crate::registry::{Broken, Registry, header};
use crate::settings::{NEIGHBOURS, REPOSITORIES, Repository, Seconds, Settings, Upstream};

/// How long after a change at the origin the clients begin.
const AFTER_CHANGE: Seconds = 2.0;
const VISITS_PER_ROUND: usize = 3;
/// What a 429 asks for during an outage.
const RETRY_AFTER: u16 = 5;
/// How many rounds the origin is unsteady for.
const UNSTEADY_ROUNDS: usize = 16;
/// How often a client tries a pull while a part of the new image cannot be downloaded. Its retries take turns at the
/// gateways, so one of them reaches the gateway at which the first attempt has failed.
const ATTEMPTS: usize = 1 + GATEWAYS;
/// The time between the pulls of a client in the background.
const RETRY_PAUSE: Duration = Duration::from_millis(700);
/// How long it takes until five attempts in a row have each been silent for four seconds, if one tag is pulled.
const UNTIL_FAILING: Seconds = 13.0;

/// A pull that a client in the background keeps repeating at each gateway. Its results are not judged: it is there to
/// cause the failures from which other pulls must not suffer.
struct Retry {
    repository: Repository,
    /// The requests of the pull, each as its path after the repository.
    paths: Vec<String>,
}

impl Retry {
    fn of_tag((repository, tag): Name) -> Self {
        Self { repository, paths: vec![format!("manifests/v{tag}")] }
    }
}

struct Run<'a, C> {
    env: &'a Environment,
    connections: Connections<'a, C>,
    random: StdRng,
    /// The images that each tag has pointed to, the newest last.
    pushed: BTreeMap<Name, Vec<usize>>,
    has_digest_in_head: bool,
    health: Health,
}

/// Runs random pushes, moves, deletions and restarts against a cluster with the default settings, while the origin goes
/// through outages, single faults, broken repositories and layers, a limit on its tokens, and a slow period.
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
    for until in [45.0, 95.0] {
        while env.now() < until {
            run.round().await?;
        }
        run.outage().await?;
    }
    run.round().await?;
    run.hanging_origin().await?;
    run.short_outages().await?;
    run.unsteady_rounds().await?;
    run.broken_neighbours().await?;
    run.incomplete_image(product.redirects).await?;
    if sign_in == SignIn::AnonymousToken {
        run.limited_token_service().await?;
    }
    run.slow_origin().await?;

    if run.random.random() {
        run.change(RegistryChange::ExpireSignIns);
    }
    env.state().registries[0].lose_content();
    run.health = if sign_in == SignIn::Open { Health::Empty } else { Health::Denying };
    run.keep_repeating_pulls(last_outage / 60).await?;
    run.disturb(Some(Disturbance::ServerError));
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

    fn disturb(&self, disturbance: Option<Disturbance>) {
        self.change(RegistryChange::Disturb(disturbance));
    }

    async fn wait(&self, duration: Seconds) {
        self.env.wait_until(self.env.now() + duration).await;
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

    /// Usually pushes or deletes a tag, and returns that tag.
    fn change_tag(&mut self) -> Name {
        let name = self.name();
        match self.random.random_range(0..20) {
            0..=9 => self.push(name, false),
            10 | 11 => self.push(name, true),
            12..=14 if self.pushed.contains_key(&name) => self.change(RegistryChange::Delete(name)),
            _ => {}
        }
        name
    }

    /// The clients of a round. The first of them asks for the tag that has changed.
    async fn clients(&mut self, mut name: Name) -> io::Result<()> {
        for _ in 0..VISITS_PER_ROUND {
            let actions =
                [Action::LookUp, Action::LookUp, Action::Pull(0), Action::Pull(0), Action::Pull(1), Action::List];
            let action = pick(&mut self.random, &actions);
            self.visit(name, action).await?;
            name = self.name();
        }
        Ok(())
    }

    /// One change, now and then a restart, and some clients.
    async fn round(&mut self) -> io::Result<()> {
        let name = self.change_tag();
        if self.random.random_ratio(1, 20) {
            self.restart().await?;
        }
        self.wait(AFTER_CHANGE).await;

        if self.health == Health::Unsteady {
            self.env.state().registries[0].mishaps = mishaps(&mut self.random);
        }
        self.clients(name).await
    }

    /// Rounds without restarts and mishaps.
    async fn plain_rounds(&mut self, count: usize) -> io::Result<()> {
        for _ in 0..count {
            let name = self.change_tag();
            self.wait(AFTER_CHANGE).await;
            self.clients(name).await?;
        }
        Ok(())
    }

    /// Runs `work` while clients in the background repeat their pulls.
    async fn beside<T>(&mut self, retries: &[Retry], work: impl AsyncFnOnce(&mut Self) -> T) -> T {
        let cluster = self.connections.cluster;
        let clients =
            (0..GATEWAYS).flat_map(|gateway| retries.iter().map(move |retry| keep_retrying(cluster, gateway, retry)));
        tokio::select! {
            biased;
            result = work(self) => result,
            _ = join_all(clients), if !retries.is_empty() => unreachable!("the clients never give up"),
        }
    }

    /// Ends all faults, and waits until no request hangs any more and every pause that the origin has asked for is over.
    async fn recover(&mut self) {
        self.disturb(None);
        self.env.state().registries[0].mishaps.clear();

        let end = |said: &Statement| match said.fault() {
            Some(Fault::RateLimited(wait)) => said.at + wait,
            _ => said.ended(),
        };
        let quiet = self.env.state().history.statements.iter().map(end).fold(self.env.now(), Seconds::max);
        self.env.wait_until(quiet + AFTER_CHANGE).await;
        self.health = Health::Up;
    }

    /// Lets the origin fail right after a round, and tries every action.
    async fn outage(&mut self) -> io::Result<()> {
        use Disturbance::{ClosedConnection, Firewall, Page, RateLimit, ServerError};

        let kinds = [ServerError, ClosedConnection, RateLimit(RETRY_AFTER), Page(403), Page(404), Firewall];
        let disturbance = pick(&mut self.random, &kinds);
        self.begin_outage(disturbance).await?;
        self.wait(AFTER_CHANGE).await;
        self.repeat_pulls().await?;

        self.recover().await;
        Ok(())
    }

    async fn begin_outage(&mut self, disturbance: Disturbance) -> io::Result<()> {
        // The judge knows which images are complete only from pulls, so other downloads have to end first.
        if self.may_download_unpulled_platform() {
            self.wait(AFTER_CHANGE).await;
        }

        self.disturb(Some(disturbance));
        self.health = Health::Down;
        if self.random.random() { self.restart().await } else { Ok(()) }
    }

    /// Whether the last round has pulled a tag under which some platform of its repository had never been pulled.
    fn may_download_unpulled_platform(&self) -> bool {
        let visits = &self.env.state().history.visits;
        let (earlier, last) = visits.split_at(visits.len().saturating_sub(VISITS_PER_ROUND));
        let is_pull = |visit: &&Visit| matches!((visit.action, &visit.outcome), (Action::Pull(_), Outcome::Image(_)));
        let was_pulled =
            |name, action| earlier.iter().filter(is_pull).any(|pull| (pull.name, pull.action) == (name, action));

        last.iter().filter(is_pull).any(|pull| {
            let mut in_use = visits.iter().filter(is_pull).filter(|other| other.name.0 == pull.name.0);
            in_use.any(|other| !was_pulled(pull.name, other.action))
        })
    }

    /// Lets the origin hang until it is failing, and tries every action. The next clients come while the last requests
    /// still hang.
    async fn hanging_origin(&mut self) -> io::Result<()> {
        // Each repository needs a stored tag. Without one, a request is silent for 20 seconds, and counts only once.
        let stored = REPOSITORIES.map(|repository| (repository, 1));
        for name in stored {
            self.push(name, false);
        }
        self.wait(AFTER_CHANGE).await;
        for name in stored {
            self.visit(name, Action::Pull(0)).await?;
        }

        self.begin_outage(Disturbance::Silence).await?;
        self.beside(&stored.map(Retry::of_tag), async |run| {
            run.wait(UNTIL_FAILING).await;
            run.health = Health::Hanging;
            run.repeat_pulls().await
        })
        .await?;

        self.disturb(None);
        self.health = Health::Unsteady;
        self.plain_rounds(2).await
    }

    /// Lets the origin fail for a few seconds while all tags are being pulled, and sends clients soon afterwards.
    async fn short_outages(&mut self) -> io::Result<()> {
        use Disturbance::{ClosedConnection, Page, ServerError};

        self.health = Health::Unsteady;
        for _ in 0..3 {
            let name = self.change_tag();
            let disturbance = pick(&mut self.random, &[ServerError, ServerError, ClosedConnection, Page(403)]);
            let (duration, pause) =
                pick(&mut self.random, &[(1.0, 1.5), (2.0, 0.0), (2.0, 1.5), (3.0, 0.5), (3.0, 2.6)]);

            self.disturb(Some(disturbance));
            self.beside(&names().map(Retry::of_tag), async |run| run.wait(duration).await).await;
            self.disturb(None);

            self.wait(pause).await;
            self.clients(name).await?;
        }
        Ok(())
    }

    /// Plays rounds that each meet some mishaps.
    async fn unsteady_rounds(&mut self) -> io::Result<()> {
        self.health = Health::Unsteady;
        for _ in 0..UNSTEADY_ROUNDS {
            self.round().await?;
        }

        self.recover().await;
        Ok(())
    }

    /// Breaks two repositories, and a layer of some tags in the others. Clients keep retrying them, while all other pulls
    /// have to work as usual.
    async fn broken_neighbours(&mut self) -> io::Result<()> {
        use Disturbance::{ClosedConnection, Page, ServerError, Silence};

        // One tag of each repository is stored before it breaks, and the other one is not.
        let mut retries = Vec::new();
        for repository in NEIGHBOURS {
            self.push((repository, 1), false);
            self.visit((repository, 1), Action::LookUp).await?;
            retries.extend([1, 2].map(|tag| Retry::of_tag((repository, tag))));
        }
        let mut parts = NEIGHBOURS.map(Broken::Repository).to_vec();

        for name in [(REPOSITORIES[0], 3), (REPOSITORIES[0], 4), (REPOSITORIES[1], 3)] {
            self.push(name, false);
            let platform = self.newest_platform(name);
            let mut retry = Retry::of_tag(name);
            retry.paths.extend(platform.iter().map(|part| part.path(&self.env.state().catalog)));
            retries.push(retry);
            parts.extend(platform.last().and_then(|layer| layer.object()).map(Broken::Object));
        }

        let kinds = [ServerError, ServerError, ClosedConnection, Page(404), Silence];
        let broken = parts.into_iter().map(|part| (part, pick(&mut self.random, &kinds))).collect();
        self.env.state().registries[0].broken = broken;
        self.beside(&retries, async |run| run.plain_rounds(6).await).await?;

        self.env.state().registries[0].broken.clear();
        Ok(())
    }

    /// The manifest and the blobs of the first platform of the image that was pushed last.
    fn newest_platform(&self, name: Name) -> Vec<Target> {
        let index = *self.pushed[&name].last().expect("the tag has been pushed");
        parts(index, 0, &self.env.state().catalog)
    }

    /// Moves a tag to an image of which one part, or every layer, cannot be downloaded. Only the last attempt to pull it
    /// has to succeed.
    async fn incomplete_image(&mut self, has_layer_host: bool) -> io::Result<()> {
        let name = names()[0];
        self.push(name, false);
        self.wait(AFTER_CHANGE).await;
        for platform in 0..PLATFORMS.len() {
            self.visit(name, Action::Pull(platform)).await?;
        }
        self.wait(AFTER_CHANGE).await;

        self.push(name, false);
        if has_layer_host && self.random.random() {
            self.disturb(Some(Disturbance::LayerHostDown));
        } else {
            let parts = self.newest_platform(name);
            let part = pick(&mut self.random, &parts).object().map(Broken::Object);
            self.env.state().registries[0].broken.extend(part.map(|part| (part, Disturbance::ServerError)));
        }

        self.health = Health::Incomplete;
        for attempt in 1..=ATTEMPTS {
            self.wait(AFTER_CHANGE).await;
            let visit = self.visit_at(attempt % GATEWAYS, name, Action::Pull(0)).await?;
            if matches!(visit.outcome, Outcome::Image(_)) || attempt == ATTEMPTS {
                self.env.state().history.visits.push(visit);
                break;
            }
        }

        self.disturb(None);
        self.env.state().registries[0].broken.clear();
        self.health = Health::Up;
        self.wait(AFTER_CHANGE).await;
        self.visit(name, Action::Pull(0)).await
    }

    /// Lets the token service refuse the clients of other repositories, while the gateways have valid tokens for those
    /// that are judged. The refused repositories have to work again when the pause is over.
    async fn limited_token_service(&mut self) -> io::Result<()> {
        // A gateway believes a 404 only with a new token, so no tag may be missing.
        for name in names() {
            self.push(name, false);
        }
        self.env.state().registries[0].reissue_tokens(600);
        self.wait(AFTER_CHANGE).await;
        for gateway in 0..GATEWAYS {
            for repository in REPOSITORIES {
                let visit = self.visit_at(gateway, (repository, 1), Action::List).await?;
                self.env.state().history.visits.push(visit);
            }
        }

        let wait = pick(&mut self.random, &[1, RETRY_AFTER]);
        self.disturb(Some(Disturbance::TokenLimit(wait)));
        let refused = NEIGHBOURS.map(|repository| (repository, 1));
        self.beside(&refused.map(Retry::of_tag), async |run| {
            for name in names() {
                run.push(name, false);
                run.wait(AFTER_CHANGE).await;
                run.clients(name).await?;
            }
            io::Result::Ok(())
        })
        .await?;

        self.recover().await;
        self.visit(refused[0], Action::LookUp).await
    }

    /// Delays every response by less than the four seconds that a pull waits, while pulls keep coming.
    async fn slow_origin(&mut self) -> io::Result<()> {
        let delay = pick(&mut self.random, &[2.0, 2.3, 3.0, 3.5]);
        let name = names()[0];
        self.disturb(Some(Disturbance::Slowness(delay)));
        self.health = Health::Unsteady;

        self.beside(&[Retry::of_tag(name)], async |run| {
            run.wait(2.0 * delay).await;
            for action in [Action::LookUp, Action::Pull(0)] {
                run.push(name, false);
                run.wait(AFTER_CHANGE).await;
                run.visit(name, action).await?;
            }
            run.visit(name, Action::LookUp).await?;
            run.visit(name, Action::List).await
        })
        .await?;

        self.recover().await;
        Ok(())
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
        let target = if action == Action::List { Target::Tags } else { Target::Tag(name.1) };
        let method = match action {
            Action::List => Method::GET,
            Action::LookUp => Method::HEAD,
            Action::Pull(_) => pick(&mut self.random, &[&Method::HEAD, &Method::GET]).clone(),
        };
        let request = request(method, name.0, &target.path(&env.state().catalog));

        let began = env.now();
        let response = self.connections.send(gateway, request, String::new()).await?;
        let answered = env.now();
        let image = env.state().catalog.find(header(response.headers(), "docker-content-digest"));
        let mut needs = vec![target];
        let outcome = match (response.status().as_u16(), image, action) {
            (200, _, Action::List) => Outcome::Tags(tags(response.body())),
            (200, Some(image), Action::Pull(platform)) => match self.download(name, image, platform).await? {
                Ok(()) => Outcome::Image(image),
                Err((part, status)) => {
                    needs = vec![part];
                    Outcome::Failed(status)
                }
            },
            (200, Some(image), _) => Outcome::Image(image),
            (404, ..) => Outcome::NotFound,
            (status, ..) => Outcome::Failed(status),
        };

        let State { registries, history, catalog } = &mut *env.state();
        let at_origin = match action {
            Action::List => registries[0].tags(name.0).map(Outcome::Tags),
            _ => registries[0].image(name).map(Outcome::Image),
        };
        if let (Outcome::Image(served), Some(Outcome::Image(newest))) = (&outcome, &at_origin)
            && served != newest
        {
            needs.extend((0..PLATFORMS.len()).flat_map(|platform| parts(*newest, platform, catalog)));
        }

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
            needs,
            has_warning: response.headers().contains_key("warning"),
            cache_status: header(response.headers(), "cache-status").to_owned(),
            at_origin: at_origin.unwrap_or(Outcome::NotFound),
            health: self.health,
            pushed: self.pushed.get(&name).cloned().unwrap_or_default(),
            downloads: self.has_digest_in_head.then_some(downloads),
        })
    }

    /// Gets an index, the manifest of a platform and its blobs, each from a random gateway. If one of them does not
    /// arrive, returns which, and the status of the response.
    async fn download(&mut self, name: Name, index: usize, platform: usize) -> io::Result<Result<(), (Target, u16)>> {
        let parts = parts(index, platform, &self.env.state().catalog);
        for part in [Target::Manifest(index)].into_iter().chain(parts) {
            let request = request(Method::GET, name.0, &part.path(&self.env.state().catalog));
            let gateway = self.random.random_range(..GATEWAYS);
            let (response, _) = self.connections.send_and_read(gateway, request, String::new(), Reading::Fast).await?;

            // A body that breaks off differs from the object too.
            if part.object().is_none_or(|object| *response.body() != self.env.state().catalog.objects[object].bytes) {
                return Ok(Err((part, response.status().as_u16())));
            }
        }
        Ok(Ok(()))
    }
}

async fn keep_retrying(cluster: &impl Cluster, gateway: usize, retry: &Retry) {
    let mut connections = Connections::new(cluster);
    loop {
        for path in &retry.paths {
            drop(connections.send(gateway, request(Method::GET, retry.repository, path), String::new()).await);
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// The manifest of one platform of an index, and its blobs.
fn parts(index: usize, platform: usize, catalog: &Catalog) -> Vec<Target> {
    let manifest = catalog.objects[index].children[platform];
    let blobs = catalog.objects[manifest].children.iter().map(|blob| Target::Blob(*blob));
    [Target::Manifest(manifest)].into_iter().chain(blobs).collect()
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
            (Slowness(1.3), 1),
            (Slowness(1.3), 5),
            (Slowness(2.5), 1),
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

fn request(method: Method, repository: Repository, path: &str) -> http::request::Builder {
    let uri = format!("/v2/virtual_registries/container/1/{repository}/{path}");
    Request::builder().method(method).uri(uri).header("authorization", format!("Bearer {ADMIN_TOKEN}"))
}

/// The numbers of the tags in a list.
fn tags(body: &[u8]) -> Vec<usize> {
    let list: Value = serde_json::from_slice(body).unwrap_or_default();
    let tags = list["tags"].as_array().into_iter().flatten();
    tags.filter_map(|tag| tag.as_str()?.strip_prefix('v')?.parse().ok()).collect()
}
