//! One run: sets up the cluster by its management API, and makes the changes while the clients ask.

use std::io;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::Request;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::client;
use crate::cluster::{ADMIN_TOKEN, Cluster, Connections, GATEWAYS};
use crate::environment::{Environment, State};
use crate::history::{History, Meaning, Step, Target};
use crate::names::{Base, HOSTILE, HOSTS, NamedPull, OFFICIAL, Source, Spelling};
use crate::plan::{Change, Name, Plan, Product, RegistryChange, SignIn, pick};
use crate::registry::{Registry, SMALL_LAYER, header};
use crate::settings::{REPOSITORIES, Seconds, Settings, UPSTREAMS};

const ROUNDS_OF_NAMES: usize = 4;
/// In each round, for each [`Base`].
const PULLS_BY_NAME: usize = 6;
const V4: &str = "v4/virtual_registries/container";

/// Runs a plan against a cluster whose gateways reach the registries of `env`.
///
/// # Errors
/// If a call of the management API or a restart fails.
pub async fn play(plan: &Plan, env: &Environment, cluster: &impl Cluster) -> io::Result<History> {
    env.state().history.products.clone_from(&plan.products);
    let connections = Connections::new(cluster);
    let settings = plan.settings.clone();
    let mut operator = Operator { env, connections, settings, ids: Vec::new(), calls: 0 };
    let registries = operator.set_up().await?;
    let addresses = [0, 1].map(|at| [Base::Number, Base::Prefix].map(|base| base.path(at, &registries[at])));
    let clients =
        plan.clients.iter().map(|client| client::run(client, env, cluster, &addresses[client.virtual_registry]));
    let changes = async {
        for (at, upstream, change) in &plan.changes {
            env.wait_until(*at).await;
            operator.make(*upstream, *change).await?;
        }
        io::Result::Ok(())
    };
    tokio::join!(changes, clients.collect::<FuturesUnordered<_>>().count()).0?;
    let mut history = std::mem::take(&mut env.state().history);
    history.prefetches = plan.prefetch > 0;
    env.state().history.products.clone_from(&plan.products);
    let random = &mut StdRng::seed_from_u64(plan.clients[0].seed);
    history.named_pulls = operator.try_names(&registries, &history, random).await?;
    history.ruled_pulls = crate::rules_run::play(env, cluster, random).await?;
    Ok(history)
}

struct Operator<'a, C> {
    env: &'a Environment,
    connections: Connections<'a, C>,
    settings: Settings,
    /// The ID of each upstream, and of its link with the first virtual registry.
    ids: Vec<(Value, Value)>,
    calls: usize,
}

impl<C: Cluster> Operator<'_, C> {
    /// Sets up the virtual registries, and returns their IDs. The first is that of the first start, which mirrors use.
    async fn set_up(&mut self) -> io::Result<[Value; 2]> {
        let first = json!(1);
        self.call("PUT", &format!("v1/registries/{first}/upstreams"), json!({ "upstream_ids": [] })).await?;
        let path = "v4/groups/default/-/virtual_registries/container/registries";
        let second = self.call("POST", path, json!({ "name": "second" })).await?["id"].take();
        self.call("PATCH", &format!("v1/registries/{first}"), json!({ "official_images": true })).await?;
        for upstream in self.settings.upstreams.clone() {
            let mut fields = self.new_address(upstream.number);
            fields["name"] = json!(format!("u{}", upstream.number));
            fields["stands_for"] = json!(HOSTS[upstream.number]);
            fields["host_only"] = json!(false);
            fields["ttl_seconds"] = seconds(upstream.ttl);
            fields["stale_if_error_seconds"] = seconds(upstream.stale_if_error);
            fields["on_not_found"] = json!(if upstream.serves_deleted { "stale" } else { "gone" });
            fields["on_error"] = json!(if upstream.skips_faults { "next" } else { "stop" });
            let created = self.call("POST", &format!("v1/registries/{first}/upstreams"), fields).await?;
            self.ids.push((created["id"].clone(), created["registry_upstreams"][0]["id"].clone()));
            self.make(upstream.number, Change::Create).await?;
        }
        for upstream in self.settings.orders[1].clone() {
            let fields = json!({ "registry_id": second, "upstream_id": self.ids[upstream].0 });
            self.call("POST", &format!("{V4}/registry_upstreams"), fields).await?;
        }
        // The other gateway learns of the last change meanwhile.
        self.env.wait_until(self.env.now() + 1.0).await;
        Ok([first, second])
    }

    /// Adds the hostile upstream to both virtual registries, at random positions. Returns its index and its layer, each
    /// with the path that requests it by digest.
    async fn add_hostile(
        &mut self,
        registries: &[Value; 2],
        is_host_only: bool,
        random: &mut StdRng,
    ) -> io::Result<[(usize, String); 2]> {
        let (url, objects) = {
            let State { registries: all, catalog, history } = &mut *self.env.state();
            let product =
                Product { sign_in: SignIn::Open, budget: None, redirects: false, quirk: None, ..history.products[0] };
            let mut registry = Registry::new(self.env.port, all.len(), HOSTILE, product);
            let platform = catalog.image(SMALL_LAYER);
            registry.under_every_name = Some(platform);
            let url = registry.url.clone();
            all.push(registry);
            let index = catalog.index(vec![platform]);
            let layer = *catalog.objects[platform].children.last().expect("an image has layers");
            let path = |object: usize, kind: &str| (object, format!("{kind}/{}", catalog.objects[object].digest));
            (url, [path(index, "manifests"), path(layer, "blobs")])
        };
        let fields = json!({
            "group_id": 1, "name": "hostile", "url": url, "stands_for": HOSTS[HOSTILE], "host_only": is_host_only,
        });
        let hostile = self.call("POST", "v1/upstreams", fields).await?["id"].take();
        for (registry, order) in registries.iter().zip(self.settings.orders.clone()) {
            let mut ids: Vec<Value> = order.iter().map(|upstream| self.ids[*upstream].0.clone()).collect();
            ids.insert(random.random_range(..=order.len()), hostile.clone());
            self.call("PUT", &format!("v1/registries/{registry}/upstreams"), json!({ "upstream_ids": ids })).await?;
        }
        Ok(objects)
    }

    /// See [`crate::names`].
    async fn try_names(
        &mut self,
        registries: &[Value; 2],
        before: &History,
        random: &mut StdRng,
    ) -> io::Result<Vec<NamedPull>> {
        let group = self.call("POST", "v1/groups", json!({ "path": "other" })).await?["id"].take();
        let other =
            self.call("POST", "v1/tokens", json!({ "name": "other", "group_id": group, "role": "maintainer" })).await?;
        for upstream in 0..UPSTREAMS {
            self.make(upstream, Change::Registry(RegistryChange::Disturb(None))).await?;
            self.make(upstream, Change::Registry(RegistryChange::Push((OFFICIAL, 1)))).await?;
        }
        let is_hostile_host_only = random.random_bool(0.5);
        let [(index, of_index), (layer, of_layer)] = self.add_hostile(registries, is_hostile_host_only, random).await?;
        let objects = ["manifests/v1", "manifests/v1", "manifests/v1", "manifests/v1", &*of_index, &*of_layer];
        let mut pulls = Vec::new();
        for _ in 0..ROUNDS_OF_NAMES {
            let image = Some(pick(random, &REPOSITORIES));
            self.make(random.random_range(..UPSTREAMS), pick(random, &[Change::Deny(image), Change::Own(image)]))
                .await?;
            // The gateway that has made a change applies it at once.
            let gateway = self.calls % GATEWAYS;
            for base in Base::ALL.repeat(PULLS_BY_NAME) {
                let (spelling, is_of_other_group) = (Spelling::random(random, base), random.random_bool(0.1));
                let token =
                    if is_of_other_group { other["token"].as_str().unwrap_or(ADMIN_TOKEN) } else { ADMIN_TOKEN };
                let uri = spelling.uri(&registries[spelling.virtual_registry], pick(random, &objects));
                let request = Request::get(uri.as_str()).header("authorization", format!("Bearer {token}"));
                let response = self.connections.send(gateway, request, String::new()).await?;
                let served = self.env.state().catalog.find(header(response.headers(), "docker-content-digest"));
                let source = response.status().is_success().then(|| match served {
                    Some(object) if object == index || object == layer => Source::Hostile,
                    _ => served.and_then(|image| self.source(image, before)).unwrap_or(Source::Unknown),
                });
                let settings = self.settings.clone();
                pulls.push(NamedPull { spelling, uri, is_of_other_group, source, settings, is_hostile_host_only });
            }
        }
        Ok(pulls)
    }

    /// The upstream and the repository that have delivered an image for a tag.
    fn source(&self, image: usize, before: &History) -> Option<Source> {
        let state = self.env.state();
        let mut statements = before.statements.iter().chain(&state.history.statements);
        let said = statements
            .find(|said| matches!(said.target, Some(Target::Tag(_))) && said.meaning == Meaning::Here(vec![image]))?;
        let upstream = self.settings.upstreams.iter().find(|upstream| upstream.registry == said.registry)?;
        Some(Source::Upstream(upstream.number, said.repository?))
    }

    async fn make(&mut self, upstream: usize, change: Change) -> io::Result<()> {
        let began = self.env.now();
        if self.apply(upstream, change).await? {
            let step = Step { began, ended: self.env.now(), upstream, change, settings: self.settings.clone() };
            self.env.state().history.steps.push(step);
        }
        Ok(())
    }

    /// Returns whether the change has had an effect.
    async fn apply(&mut self, number: usize, change: Change) -> io::Result<bool> {
        let (id, link) = self.ids[number].clone();
        let has_password = self.env.state().history.products[number].sign_in.has_password();
        let upstream = &mut self.settings.upstreams[number];
        let fields = match change {
            Change::Create => return Ok(true),
            Change::Registry(change) => {
                while self.env.is_firewall_being_checked(upstream.registry) {
                    self.env.wait_until(self.env.now() + 0.05).await;
                }
                let State { registries, catalog, .. } = &mut *self.env.state();
                registries[upstream.registry].change(change, catalog);
                return Ok(true);
            }
            Change::Restart(gateway) => return self.connections.cluster.restart(gateway).await.map(|()| true),
            Change::DeleteEntry(name) => return self.delete_entry(&id, name).await.map(|()| true),
            Change::Purge => {
                return self.call("DELETE", &format!("v1/upstreams/{id}/cache"), json!({})).await.map(|_| true);
            }
            Change::TestConnection => {
                return Ok(self.call("POST", &format!("{V4}/upstreams/{id}/test"), json!({})).await?["success"] == true);
            }
            Change::Move(position) if self.settings.orders[0][position] == number => return Ok(false),
            Change::Move(position) => {
                self.settings.orders[0].retain(|other| *other != number);
                self.settings.orders[0].insert(position, number);
                let path = format!("{V4}/registry_upstreams/{link}");
                return self.call("PATCH", &path, json!({ "position": position + 1 })).await.map(|_| true);
            }
            Change::Deny(image) if upstream.denies == image => return Ok(false),
            Change::Deny(image) => {
                upstream.denies = image;
                json!({ "filters": image.map(|image| json!({ "effect": "deny", "image": image })).as_slice() })
            }
            Change::Own(image) => {
                upstream.owns = image;
                json!({ "owns": image.as_slice() })
            }
            Change::Ttl(ttl) => {
                upstream.ttl = ttl;
                json!({ "ttl_seconds": seconds(ttl) })
            }
            Change::NewAddress => self.new_address(number),
            _ if !has_password => return Ok(false),
            Change::StorePassword => self.connection(number),
            Change::MistypePassword => json!({ "password": format!("mistyped-{}", self.calls) }),
            Change::NewUser => {
                self.env.state().registries[upstream.registry].new_user();
                self.connection(number)
            }
        };
        self.call("PATCH", &format!("v1/upstreams/{id}"), fields).await.map(|_| true)
    }

    /// Deletes a tag as `roadstead image delete` does: if the list of entries or that of reserved tags shows it.
    async fn delete_entry(&mut self, upstream: &Value, (repository, tag): Name) -> io::Result<()> {
        for reserved in [false, true] {
            let query = format!("search={repository}/manifests/v{tag}&reserved={reserved}");
            let path = format!("{V4}/upstreams/{upstream}/cache_entries?{query}");
            if let Some(id) = self.call("GET", &path, json!({})).await?[0]["id"].as_str() {
                self.call("DELETE", &format!("v1/cache_entries/{id}"), json!({})).await?;
            }
        }
        Ok(())
    }

    /// Creates a registry for an upstream, and returns the fields that lead to it.
    fn new_address(&mut self, upstream: usize) -> Value {
        let mut state = self.env.state();
        let number = state.registries.len();
        let product = state.history.products[upstream];
        state.registries.push(Registry::new(self.env.port, number, upstream, product));
        drop(state);
        self.settings.upstreams[upstream].registry = number;
        self.connection(upstream)
    }

    fn connection(&self, upstream: usize) -> Value {
        let state = self.env.state();
        let Registry { url, credentials, .. } = &state.registries[self.settings.upstreams[upstream].registry];
        match state.history.products[upstream].sign_in.has_password() {
            true => json!({ "url": url, "username": credentials.user, "password": credentials.password }),
            false => json!({ "url": url }),
        }
    }

    /// Calls the gateways in turn.
    async fn call(&mut self, method: &str, path: &str, fields: Value) -> io::Result<Value> {
        self.calls += 1;
        self.connections.call(self.calls % GATEWAYS, method, path, &fields).await
    }
}

fn seconds(duration: Seconds) -> Value {
    json!(std::time::Duration::try_from_secs_f64(duration).unwrap_or_default().as_secs())
}
