//! Isolation of two groups: one has a private layer, and the other's upstream serves a manifest that refers to it.

use std::time::Duration;

use reqwest::{Method, Response};
use roadstead_base::config::Redirects;
use roadstead_proto::limits;
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::{Image, Manifest};
use roadstead_synthetic::registry::{Auth, Config, Credentials, Effect, Fault, Kind, TokenAuth, Upstream};
use serde_json::json;

use crate::support::answer::Answer;
use crate::support::api::{ApiFixture, of_group, v4};
use crate::support::gateway::{GatewayFixture, blob, manifest, read};

const SIZE: u64 = 500_000;

/// A group with a maintainer's token, a registry and an upstream, all created with the management API.
struct Tenant {
    upstream: Upstream,
    registry: u64,
    token: &'static str,
}

/// The cluster of both groups.
struct TwoTenants {
    api: ApiFixture,
    /// Has `team/secret`, which its upstream serves only to its account.
    owner: Tenant,
    /// Has `copy/cat`: the same manifest, without the blobs.
    thief: Tenant,
    secret: Image,
}

impl Tenant {
    async fn create(api: &ApiFixture, name: &str, config: Config, account: Option<(&str, &str)>) -> Self {
        let admin = api.admin();
        let first = admin.post(&of_group(name, "registries"), json!({ "name": "first" })).await;
        let token = json!({ "name": name, "group_id": first.body["group_id"], "role": "maintainer" });
        let token = admin.post("/api/v1/tokens", token).await.body["token"].as_str().unwrap().to_owned().leak();
        let own = api.client(Some(token)).post(&of_group(name, "registries"), json!({ "name": "images" })).await;
        let tenant = Self { upstream: Upstream::start(config).await.unwrap(), registry: own.id(), token };
        tenant.add_upstream(api, &tenant.upstream.url(), account).await;
        tenant
    }

    /// Adds an upstream to the registry of this group.
    async fn add_upstream(&self, api: &ApiFixture, url: &str, account: Option<(&str, &str)>) {
        let (username, password) = account.unzip();
        let body = json!({ "url": url, "name": "theirs", "username": username, "password": password });
        let path = v4(&format!("registries/{}/upstreams", self.registry));
        let created = api.client(Some(self.token)).post(&path, body).await;
        assert_eq!(created.status, 201, "{created:?}");
    }

    /// Sends a request to the gateway at `base` and returns after the headers.
    async fn begin(
        &self,
        gateway: &GatewayFixture,
        base: &str,
        (method, path, range): (Method, &str, &str),
    ) -> Response {
        let url = format!("{base}/v2/virtual_registries/container/{}/{path}", self.registry);
        let bearer = format!("Bearer {}", self.token);
        let headers = [("authorization", bearer.as_str()), ("range", range)];
        gateway.send(method, &url, &headers[..if range.is_empty() { 1 } else { 2 }]).await.unwrap()
    }

    async fn pull(&self, gateway: &GatewayFixture, base: &str, path: &str) -> Answer {
        Answer::of(self.begin(gateway, base, (Method::GET, path, "")).await).await
    }
}

impl TwoTenants {
    async fn over(gateway: GatewayFixture) -> Self {
        let account = Credentials::new("owner", "secret");
        let guarded = TokenAuth { credentials: Some(account), anonymous: false, ..TokenAuth::default() };
        Self::with_registry(gateway, Config { auth: Auth::Token(guarded), ..Config::default() }).await
    }

    /// Creates the two tenants, with `registry` as the owner's upstream.
    async fn with_registry(gateway: GatewayFixture, registry: Config) -> Self {
        let api = ApiFixture::over(gateway).await;
        let owner = Tenant::create(&api, "owner", registry, Some(("owner", "secret"))).await;
        let thief = Tenant::create(&api, "thief", Config::default(), None).await;
        let secret = Image::builder(1).layers(&[SIZE]).build();
        owner.upstream.push("team/secret", "x", &secret);
        let named = secret.manifest();
        thief.upstream.push("copy/cat", "x", &Manifest::raw(named.media_type(), named.bytes().clone()));
        Self { api, owner, thief, secret }
    }

    fn gateway(&self) -> &GatewayFixture {
        &self.api.gateway
    }

    fn layer(&self) -> &str {
        self.secret.layers()[0].digest()
    }

    /// Pulls the layer as the owner and waits until it is stored.
    async fn store(&self) {
        let gateway = self.gateway();
        let path = blob("team/secret", self.layer());
        assert_eq!(self.owner.pull(gateway, &gateway.base(), &path).await.digest(), self.layer());
        gateway.settle(self.layer()).await;
    }

    /// False answers of the thief's upstream about a layer that it does not have.
    fn false_answers(&self) -> [(&'static str, Vec<Fault>); 6] {
        let path = format!("team/secret/blobs/{}", self.layer());
        let at_the_owners = format!("{}/v2/{path}", self.owner.upstream.url());
        let here = format!("{}/v2/virtual_registries/container/{}/{path}", self.gateway().base(), self.owner.registry);
        let has_it = || Fault::bare_status(200, "").on(Kind::BlobHead);
        let whole = Fault::header("content-length", &SIZE.to_string()).on(Kind::BlobHead);
        let leads_to = |url: &str| vec![Fault::redirect_to(url).on(Kind::BlobGet).on(Kind::BlobHead)];
        [
            ("nothing", vec![]),
            ("it is here", vec![has_it()]),
            ("it is here, and so large", vec![has_it(), whole]),
            ("it is at its owner's upstream", leads_to(&at_the_owners)),
            ("it is at this gateway", leads_to(&here)),
            ("it is where you asked", leads_to("{registry}{target}")),
        ]
    }

    /// Sends all possible requests for the layer as the thief to the gateway at `base`, with every false answer of its
    /// upstream. No byte of the layer may be served.
    async fn assert_no_access(&self, base: &str) {
        let gateway = self.gateway();
        let thief = &self.thief;

        for (false_answer, faults) in self.false_answers() {
            thief.upstream.set_faults(faults);
            for reference in ["x", self.secret.digest()] {
                let named = thief.pull(gateway, base, &manifest("copy/cat", reference)).await;
                assert_eq!(named.digest(), self.secret.digest(), "the manifest is its own");
            }

            for repository in ["copy/cat", "team/secret"] {
                let path = blob(repository, self.layer());
                // The cached result of the previous answer expires.
                gateway.clock.advance(limits::NOT_HERE_TTL);
                let before = thief.upstream.counters().total();
                thief.begin(gateway, base, (Method::HEAD, &path, "")).await;
                for range in ["", "bytes=0-99", "bytes=100000-", "bytes=-9"] {
                    let response = thief.begin(gateway, base, (Method::GET, &path, range)).await;
                    let case = format!("{range} of {path}, where the upstream says: {false_answer}");
                    // The status is checked before the body is read, because the body of a hanging download would not
                    // end.
                    assert!([404, 502].contains(&response.status().as_u16()), "{case}: {response:?}");
                    let answer = Answer::of(response).await;
                    // An OCI error, without a part of the layer or a redirect to it.
                    assert!(!answer.code().is_empty() && answer.header("location").is_empty(), "{case}");
                }
                assert!(thief.upstream.counters().total() > before, "only its own upstream was asked: {false_answer}");
            }
        }

        thief.upstream.set_faults([]);
    }
}

#[tokio::test]
async fn a_stored_layer_is_only_served_to_its_owner() {
    let tenants = TwoTenants::over(GatewayFixture::closed().await).await;
    tenants.store().await;
    let second = tenants.gateway().second_gateway().await;
    for base in [&tenants.gateway().base(), second.base()] {
        tenants.assert_no_access(base).await;
        let path = blob("team/secret", tenants.layer());
        assert_eq!(tenants.owner.pull(tenants.gateway(), base, &path).await.digest(), tenants.layer());
    }
    assert_eq!(tenants.owner.upstream.counters().bytes_of(tenants.layer()), SIZE, "it was stored all the while");
}

/// Both groups use one registry. In the thief's part, it forwards requests to a server that confirms every digest, as the
/// proxy projects of some registries do.
#[tokio::test]
async fn a_registry_that_confirms_every_digest_gives_no_access() {
    let tenants = TwoTenants::with_registry(GatewayFixture::closed().await, Config::default()).await;
    let gateway = tenants.gateway();
    let registry = &tenants.owner.upstream;
    let whole = registry.url();
    let part = format!("{}/v2/mirror", registry.url());
    for (url, account) in [(&whole, ("thief", "own")), (&part, ("thief", "own")), (&part, ("owner", "secret"))] {
        tenants.thief.add_upstream(&tenants.api, url, Some(account)).await;
    }

    let confirms = |repository: &str| {
        let size = Fault::header("content-length", &SIZE.to_string()).on(Kind::BlobHead).in_repository(repository);
        [Fault::bare_status(200, "").on(Kind::BlobHead).in_repository(repository), size]
    };
    let hangs = Fault::new(Effect::Hang { after: 200_000 }).on(Kind::BlobGet).in_repository("team/secret");
    let faults = confirms("mirror/cat").into_iter().chain(confirms("mirror/mirror/cat"));
    registry.set_faults(faults.chain([hangs]));
    let second = gateway.second_gateway().await;

    let assert_no_access = async |when: &str| {
        for base in [second.base(), &gateway.base()] {
            for range in ["", "bytes=0-99"] {
                gateway.clock.advance(limits::NOT_HERE_TTL);
                let path = blob("mirror/cat", tenants.layer());
                let answer = tenants.thief.begin(gateway, base, (Method::GET, &path, range)).await;
                assert_eq!(answer.status().as_u16(), 404, "{when}, {range}");
            }
        }
    };

    let path = blob("team/secret", tenants.layer());
    let running = tenants.owner.begin(gateway, &gateway.base(), (Method::GET, &path, "")).await;
    assert_no_access("during the download").await;
    registry.release();
    assert_eq!(digest_of(&read(running).await.unwrap()), tenants.layer());
    gateway.settle(tenants.layer()).await;
    assert_no_access("when it is stored").await;
    assert_eq!(tenants.owner.pull(gateway, &gateway.base(), &path).await.digest(), tenants.layer());
    assert_eq!(registry.counters().bytes_of(tenants.layer()), SIZE, "the owner needed one download");
}

#[tokio::test]
async fn only_the_owner_is_redirected_to_the_store() {
    let networks = vec!["127.0.0.0/8".parse().unwrap()];
    let rules = Redirects { min_size: 1_000, networks, expiry: Duration::from_secs(90) };
    let tenants = TwoTenants::over(GatewayFixture::closed().await.redirecting(Some(rules)).await).await;
    tenants.store().await;
    let base = tenants.gateway().base();
    tenants.assert_no_access(&base).await;
    let answer = tenants.owner.pull(tenants.gateway(), &base, &blob("team/secret", tenants.layer())).await;
    assert!(answer.header("location").starts_with("https://bucket.example/"), "{answer:?}");
}

#[tokio::test]
async fn a_layer_is_only_served_to_its_owner_during_its_download() {
    let tenants = TwoTenants::over(GatewayFixture::closed().await).await;
    let gateway = tenants.gateway();
    let second = tenants.gateway().second_gateway().await;
    tenants.owner.upstream.set_faults([Fault::new(Effect::Hang { after: 200_000 }).on(Kind::BlobGet)]);

    // One gateway downloads the layer, the other one follows.
    let path = blob("team/secret", tenants.layer());
    let mut owners = Vec::new();
    for base in [second.base(), &gateway.base()] {
        owners.push(tenants.owner.begin(gateway, base, (Method::GET, &path, "")).await);
    }

    for base in [second.base(), &gateway.base()] {
        tenants.assert_no_access(base).await;
    }

    tenants.owner.upstream.release();
    for body in owners {
        assert_eq!(digest_of(&read(body).await.unwrap()), tenants.layer());
    }
    assert_eq!(tenants.owner.upstream.counters().bytes_of(tenants.layer()), SIZE, "one download ran all the while");
}

#[tokio::test]
async fn the_upstream_of_another_group_requires_its_account() {
    let tenants = TwoTenants::over(GatewayFixture::closed().await).await;
    tenants.store().await;
    let gateway = tenants.gateway();
    let path = blob("team/secret", tenants.layer());
    let base = gateway.base();
    for (account, status) in [(None, 404), (Some(("owner", "guessed")), 502)] {
        tenants.thief.add_upstream(&tenants.api, &tenants.owner.upstream.url(), account).await;
        let answer = tenants.thief.pull(gateway, &base, &path).await;
        assert_eq!((answer.status.as_u16(), answer.code().is_empty()), (status, false), "{account:?}");
    }
}
