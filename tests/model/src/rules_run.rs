//! Plays the part of a run that [`crate::rules`] judges.

use std::io;
use std::sync::Mutex;

use http::Request;
use jiff::{SignedDuration, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::cluster::{Cluster, Connections, GATEWAYS};
use crate::environment::{Environment, State};
use crate::history::{Meaning, Target};
use crate::plan::{Disturbance, Product, RegistryChange, SignIn, pick};
use crate::registry::{Registry, header};
use crate::rules::{
    CHECK, HOST, OUTAGE_ROUNDS, Outcome, REGISTRIES, ROUND, ROUNDS, Rule, RuledPull, TEAMS, decision_change,
};
use crate::settings::{REPOSITORIES, Repository, Seconds};

struct Run<'a, C> {
    env: &'a Environment,
    connections: Connections<'a, C>,
    /// The number of the upstream registry.
    upstream: usize,
    rules: Vec<Rule>,
    is_in_outage: bool,
    passes: &'a Passes,
}

type Passes = Mutex<Vec<(usize, Seconds)>>;

/// Returns all pulls.
pub(crate) async fn play(env: &Environment, cluster: &impl Cluster, random: &mut StdRng) -> io::Result<Vec<RuledPull>> {
    let (passes, of_worker) = (Passes::default(), StdRng::from_rng(random));
    tokio::select! {
        biased;
        pulls = play_rounds(env, cluster, random, &passes) => pulls,
        Err(error) = work(env, cluster, of_worker, &passes) => Err(error),
    }
}

/// Gives each pass a time of its own. Simulated time may stand still between two passes, although a pull can be answered
/// between them.
fn record_pass(passes: &Passes, image: usize, now: Seconds) {
    let mut passes = passes.lock().expect("no holder panics");
    let after_previous = passes.last().map_or(now, |(_, at)| at + 1e-6);
    passes.push((image, now.max(after_previous)));
}

/// The worker of the check. Each run passes by chance, so an image that has failed may pass later.
async fn work(env: &Environment, cluster: &impl Cluster, mut random: StdRng, passes: &Passes) -> io::Result<()> {
    let mut connections = Connections::new(cluster);
    let fields = json!({ "name": CHECK, "group_id": 1, "role": "reader", "check": CHECK });
    let created = connections.call(0, "POST", "v1/tokens", &fields).await?;
    let token = created["token"].as_str().unwrap_or_default();
    loop {
        let mut task = connections.call_as(token, 0, "POST", "v1/checks/claim", &json!({ "check": CHECK })).await?;
        let Some(image) = task["digest"].as_str().and_then(|digest| env.state().catalog.find(digest)) else {
            env.wait_until(env.now() + ROUND / 16.0).await;
            continue;
        };
        let has_passed = random.random_bool(0.6);
        if has_passed {
            record_pass(passes, image, env.now());
        }
        task = json!({ "name": task["name"], "digest": task["digest"], "has_passed": has_passed });
        connections.call_as(token, 0, "POST", "v1/checks/report", &task).await?;
    }
}

async fn play_rounds(
    env: &Environment,
    cluster: &impl Cluster,
    random: &mut StdRng,
    passes: &Passes,
) -> io::Result<Vec<RuledPull>> {
    let (upstream, url) = {
        let mut state = env.state();
        let product = Product { sign_in: SignIn::Open, budget: None, ..state.history.products[0] };
        let registry = Registry::new(env.port, state.registries.len(), 0, product);
        let found = (state.registries.len(), registry.url.clone());
        state.registries.push(registry);
        found
    };
    let mut run =
        Run { env, connections: Connections::new(cluster), upstream, rules: Vec::new(), is_in_outage: false, passes };
    let path = "v4/groups/default/-/virtual_registries/container/registries";
    let created = run.call("POST", path, json!({ "name": REGISTRIES[0] })).await?;
    // Rules have dates in whole seconds of the cluster's clock.
    let created_at: Timestamp = created["created_at"].as_str().unwrap_or_default().parse().map_err(io::Error::other)?;
    let start = env.now() - created_at.as_duration().as_secs_f64().fract() + 1.0;
    let time = |at: Seconds| {
        let seconds = created_at.as_second() + 1 + (at - start).round() as i64;
        (Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds)).to_string()
    };
    let second = run.call("POST", path, json!({ "name": REGISTRIES[1] })).await?;
    let fields = json!({ "name": "ruled", "url": url, "stands_for": HOST, "host_only": false, "ttl_seconds": 1 });
    let shared = run.call("POST", &format!("v1/registries/{}/upstreams", created["id"]), fields).await?;
    run.call("POST", "v1/registry_upstreams", json!({ "registry_id": second["id"], "upstream_id": shared["id"] }))
        .await?;
    let rules_of_group = format!("v1/groups/{}/rules", created["group_id"]);
    let mut tokens = Vec::new();
    for team in TEAMS {
        tokens.push(
            run.call("POST", "v1/tokens", json!({ "name": team, "group_id": created["group_id"], "role": "reader" }))
                .await?["token"]
                .take(),
        );
    }
    let mut pulls = Vec::new();
    for round in 0..ROUNDS {
        let now = start + round as Seconds * ROUND;
        env.wait_until(now).await;
        run.is_in_outage = round >= ROUNDS - OUTAGE_ROUNDS;
        for repository in REPOSITORIES.into_iter().filter(|_| round == 0 || random.random_bool(0.5)) {
            run.change(RegistryChange::Push((repository, 1)));
        }
        run.change(RegistryChange::Disturb(run.is_in_outage.then_some(Disturbance::ServerError)));
        let repository = pick(random, &REPOSITORIES);
        let images: Vec<usize> = run.seen().iter().filter(|seen| seen.0 == repository).map(|seen| seen.1).collect();
        if !images.is_empty() {
            let mut dropped = run.rules.clone();
            run.rules.retain(|_| random.random_bool(0.85));
            let rule = Rule::random(random, repository, &images, now);
            run.rules.retain(|other| !other.is_replaced_by(&rule));
            run.rules.push(rule);
            let digest = |image: usize| env.state().catalog.objects[image].digest.clone();
            let rules: Vec<Value> = run.rules.iter().filter_map(|rule| rule.to_json(digest, time)).collect();
            for (action, fields) in decision_change(&dropped, &run.rules, digest) {
                run.call("POST", &format!("v1/groups/{}/decisions/{action}", created["group_id"]), fields).await?;
            }
            dropped.retain(|rule| !run.rules.contains(rule));
            let remove: Vec<String> = dropped.iter().filter_map(|rule| rule.to_removal(digest, time)).collect();
            run.call("PATCH", &rules_of_group, json!({ "rules": rules, "remove": remove })).await?;
        }
        // On a busy machine the rounds fall behind. The change must still reach both gateways before the first pull.
        env.wait_until((now + ROUND / 2.0).max(env.now() + ROUND / 4.0)).await;
        let registries = pick(random, &[REGISTRIES, [REGISTRIES[1], REGISTRIES[0]]]);
        for ((team, token), registry) in TEAMS.into_iter().zip(&tokens).zip(registries) {
            let client = (team, token.as_str().unwrap_or_default());
            let direct =
                (!images.is_empty() && team == TEAMS[round % 2]).then(|| (repository, Some(pick(random, &images))));
            for (repository, digest) in REPOSITORIES.map(|repository| (repository, None)).into_iter().chain(direct) {
                pulls.push(run.pull(random, client, registry, repository, digest).await?);
            }
        }
    }
    Ok(pulls)
}

impl<C: Cluster> Run<'_, C> {
    fn change(&self, change: RegistryChange) {
        let State { registries, catalog, .. } = &mut *self.env.state();
        registries[self.upstream].change(change, catalog);
    }

    fn seen(&self) -> Vec<(Repository, usize, Seconds)> {
        let mut seen: Vec<(Repository, usize, Seconds)> = Vec::new();
        for said in self.env.state().history.statements.iter().filter(|said| said.registry == self.upstream) {
            if let (Some(repository), Some(Target::Tag(_)), Meaning::Here(images)) =
                (said.repository, said.target, &said.meaning)
                && seen.iter().all(|known| known.1 != images[0])
            {
                seen.push((repository, images[0], said.at));
            }
        }
        seen
    }

    /// Requests the index, its platform and a layer, each at a random gateway.
    async fn pull(
        &mut self,
        random: &mut StdRng,
        (team, token): (&'static str, &str),
        registry: &'static str,
        repository: Repository,
        digest: Option<usize>,
    ) -> io::Result<RuledPull> {
        let env = self.env;
        let digest_of = |object: usize| env.state().catalog.objects[object].digest.clone();
        let mut get = async |path: String| {
            let request = Request::get(format!("/v2/default_{registry}/{repository}/{path}"))
                .header("authorization", format!("Bearer {token}"));
            self.connections.send(random.random_range(..GATEWAYS), request, String::new()).await
        };
        let began = env.now();
        let response = get(format!("manifests/{}", digest.map_or("v1".to_owned(), digest_of))).await?;
        let ended = env.now();
        let image = env.state().catalog.find(header(response.headers(), "docker-content-digest"));
        let mut outcome = match (response.status().as_u16(), image) {
            (200, Some(image)) => Outcome::Image(image),
            (403, _) => Outcome::Refused,
            (status, _) => Outcome::Failed(status),
        };
        let mut parent = if digest.is_none() { image } else { None };
        for kind in ["manifests", "blobs"] {
            parent = parent.and_then(|object| env.state().catalog.objects[object].children.last().copied());
            let Some(child) = parent else { break };
            let status = get(format!("{kind}/{}", digest_of(child))).await?.status();
            // Content that no client has pulled before an outage may be missing.
            if status != 200 && !(self.is_in_outage && status.is_server_error()) {
                outcome = Outcome::Failed(status.as_u16());
            }
        }
        let has_warning = response.headers().contains_key("warning");
        let (is_in_outage, rules, seen) = (self.is_in_outage, self.rules.clone(), self.seen());
        Ok(RuledPull {
            began,
            ended,
            team,
            registry,
            repository,
            digest,
            outcome,
            has_warning,
            is_in_outage,
            rules,
            seen,
            passes: self.passes.lock().expect("no holder panics").clone(),
        })
    }

    async fn call(&mut self, method: &str, path: &str, fields: Value) -> io::Result<Value> {
        self.connections.call(0, method, path, &fields).await
    }
}
