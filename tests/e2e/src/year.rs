//! A year in an hour: a node and a gateway live through 800 days of a simulated wall clock.
//!
//! Each day a tag moves, a new one is pushed, both are pulled, and a token is created. Certificates are renewed, processes are restarted and
//! killed, and their clock jumps a few times. The first 400 days fill the statistics and the audit log, which are kept that long. In the other
//! 400, all sizes must be the same in the second half as in the first. `ROADSTEAD_YEAR_DAYS` selects only the first days.

use std::time::Duration;

use reqwest::Method;
use roadstead_synthetic::content::digest_of;
use roadstead_testkit::cluster::{self, ADMIN_TOKEN, NODE};
use roadstead_testkit::{Process, Roadstead, Sandbox, eventually, files, http_client, wait_until};
use serde_json::{Value, json};

const DAY: i64 = 24 * 3600;
const RETAINED_DAYS: i64 = 400;
const RESTART_EVERY: i64 = 10;
const KILL_EVERY: i64 = 50;
const RENEW_EVERY: i64 = 30;
/// The day, how far the clock jumps, and whether the gateway starts meanwhile. A cleanup is due then, and has to wait.
const JUMPS: [(i64, i64, bool); 3] = [(23, 25 * DAY, true), (37, 73 * 365 * DAY, false), (45, -365 * DAY, false)];
/// The jumps are repeated this many days later.
const JUMPS_FROM: [i64; 3] = [0, 420, 630];
const GATEWAY: &str = "https://127.0.0.1:8080";
const POLICY: &str = "v4/groups/1/-/virtual_registries/cleanup/policy";
const SIZES: [&str; 3] = ["bytes of metadata", "bytes of images", "files of the audit log"];

#[tokio::test(flavor = "multi_thread")]
async fn nothing_grows_after_the_first_400_days() {
    let days = std::env::var("ROADSTEAD_YEAR_DAYS").map_or(2 * RETAINED_DAYS, |days| days.parse().unwrap());
    let mut cluster = YearFixture::start().await;
    let mut sizes = Vec::new();
    // Background work looks at the clock once a second.
    let mut pace = tokio::time::interval(Duration::from_millis(1100));
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    pace.tick().await;

    for day in 1..=days {
        cluster.live(day).await;
        pace.tick().await;
        if let Some((_, seconds, restarts)) = JUMPS.iter().find(|(first, ..)| JUMPS_FROM.contains(&(day - first))) {
            cluster.jump(day, *seconds, *restarts).await;
        }
        if day % RENEW_EVERY == 0 {
            cluster.renew_certificate();
        }
        if day % RESTART_EVERY == 0 {
            cluster.restart(day % KILL_EVERY == 0).await;
            sizes.push(cluster.sizes().await);
            println!("day {day}: {SIZES:?} {:?}", sizes.last().unwrap());
        }
    }

    if days == 2 * RETAINED_DAYS {
        let retained = &sizes[sizes.len() / 2..];
        let (first, second) = retained.split_at(retained.len() / 2);
        for (index, name) in SIZES.iter().enumerate() {
            let [first, second] = [first, second].map(|half| half.iter().map(|sizes| sizes[index]).max().unwrap());
            assert!(second <= first * 105 / 100, "{name}: at most {first} in the first half, {second} in the second");
        }
    }
}

struct YearFixture {
    gateway: Option<Roadstead>,
    node: Option<Process>,
    _upstream: Process,
    /// It has the real time, so it does not verify certificates.
    client: reqwest::Client,
    /// The digest of the image that is pulled every day.
    base: String,
    sandbox: Sandbox,
}

/// Sets a wall clock: `right` is that of the upstream, and `roadstead` that of all other processes. Monotonic clocks stay the real ones.
fn set_clock(sandbox: &Sandbox, name: &str, ahead: i64) {
    sandbox.write("new.time", &format!("{ahead:+}\n"));
    std::fs::rename(sandbox.path("new.time"), sandbox.path(&format!("{name}.time"))).unwrap();
}

fn write_certificate(sandbox: &Sandbox) {
    sandbox.run(&format!(
        "openssl req -x509 -key server.key -subj /CN=localhost -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:false \
         -days {} -out new.pem; mv new.pem server.pem",
        2 * RENEW_EVERY
    ));
}

fn start_gateway(sandbox: &Sandbox) -> Option<Roadstead> {
    let options = "--listen 127.0.0.1:8080 --admin-listen 127.0.0.1:0 --tls-certificate ../server.pem --tls-key ../server.key --upstream hub=http://127.0.0.1:5000";
    Some(cluster::start_gateway(sandbox, "one", options))
}

impl YearFixture {
    async fn start() -> Self {
        let sandbox = Sandbox::new();
        for clock in ["right", "roadstead"] {
            set_clock(&sandbox, clock, 0);
        }
        sandbox.set("LD_PRELOAD", sandbox.run("ls /usr/lib/*/faketime/libfaketimeMT.so.1"));
        sandbox.set("FAKETIME_TIMESTAMP_FILE", sandbox.path("roadstead.time"));
        for variable in ["FAKETIME_NO_CACHE", "FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT"] {
            sandbox.set(variable, "1");
        }
        sandbox.run("openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out server.key");
        write_certificate(&sandbox);
        let upstream =
            sandbox.start("upstream", "env FAKETIME_TIMESTAMP_FILE=$PWD/right.time roadstead-loadtest upstream");
        upstream.printed_line("ready");
        let node = Some(cluster::start_node(&sandbox));
        // Installs the provider of cryptography.
        http_client();
        let client = reqwest::Client::builder()
            .no_proxy()
            .tls_danger_accept_invalid_certs(true)
            .pool_max_idle_per_host(0)
            .build()
            .unwrap();
        let mut cluster =
            Self { gateway: start_gateway(&sandbox), node, _upstream: upstream, client, base: String::new(), sandbox };
        cluster
            .api(Method::POST, POLICY, json!({ "enabled": true, "cadence": 1, "keep_n_days_after_download": 14 }))
            .await;
        cluster.base = cluster.push("base", "1", 0).await;
        cluster
    }

    async fn send(&self, method: Method, url: String, token: &str, body: &Value) -> Vec<u8> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let request = self.client.request(method, &url).bearer_auth(token).header("content-type", "application/json");
        let answer = request.body(body).send().await.unwrap();
        assert!(answer.status().is_success(), "{url}: {} {}", answer.status(), answer.text().await.unwrap());
        answer.bytes().await.unwrap().into()
    }

    async fn api(&self, method: Method, path: &str, body: Value) -> Value {
        serde_json::from_slice(&self.send(method, format!("{GATEWAY}/api/{path}"), ADMIN_TOKEN, &body).await).unwrap()
    }

    async fn get(&self, path: &str) -> Value {
        self.api(Method::GET, path, Value::Null).await
    }

    /// Returns the digest.
    async fn push(&self, repository: &str, tag: &str, seed: i64) -> String {
        let images = json!([{ "repository": repository, "tag": tag, "seed": seed, "layers": [50_000] }]);
        let created = self.send(Method::POST, "http://127.0.0.1:5000/_control/images".to_owned(), "", &images).await;
        serde_json::from_slice::<Value>(&created).unwrap()[0]["digest"].as_str().unwrap().to_owned()
    }

    /// Returns the digest.
    async fn pull(&self, repository: &str, tag: &str, token: &str) -> String {
        let get = async |path: String| {
            self.send(
                Method::GET,
                format!("{GATEWAY}/v2/virtual_registries/container/1/{repository}/{path}"),
                token,
                &Value::Null,
            )
            .await
        };
        let manifest = get(format!("manifests/{tag}")).await;
        let parsed: Value = serde_json::from_slice(&manifest).unwrap();
        for blob in [&parsed["config"], &parsed["layers"][0]] {
            let digest = blob["digest"].as_str().unwrap();
            assert_eq!(digest_of(&get(format!("blobs/{digest}")).await), digest);
        }
        digest_of(&manifest)
    }

    async fn live(&self, day: i64) {
        for clock in ["right", "roadstead"] {
            set_clock(&self.sandbox, clock, day * DAY);
        }
        let token =
            json!({ "name": format!("job-{day:04}"), "group_id": 1, "role": "reader", "expires_in_seconds": 2 * DAY });
        let token = self.api(Method::POST, "v1/tokens", token).await;
        let token = token["token"].as_str().unwrap();
        let tag = format!("build-{day:04}");
        let moved = self.push("app", "latest", 2 * day).await;
        let built = self.push("app", &tag, 2 * day + 1).await;
        assert_eq!(self.pull("app", &tag, token).await, built);
        assert_eq!(self.pull("base", "1", token).await, self.base);
        // On a busy machine, the first pull may get the stale copy. Yesterday's check may also be less than a day old.
        wait_until("a moved tag is followed", Duration::from_secs(15), async || {
            self.pull("app", "latest", token).await == moved
        })
        .await;
    }

    fn renew_certificate(&self) {
        write_certificate(&self.sandbox);
        self.sandbox.until("{ openssl s_client -connect 127.0.0.1:8080 || true; } | openssl x509 | cmp - server.pem");
    }

    /// A gateway checks for due cleanups when it starts, and after a real minute.
    async fn restart(&mut self, kills: bool) {
        let before = self.get(POLICY).await["last_run_at"].take();
        let gateway = self.gateway.take().unwrap();
        if kills {
            gateway.kill();
            self.node.take().unwrap().kill();
            self.node = Some(cluster::start_node(&self.sandbox));
        } else {
            gateway.stop();
        }
        self.gateway = start_gateway(&self.sandbox);
        eventually("the cleanup has run", async || self.get(POLICY).await["last_run_at"] != before).await;
    }

    async fn jump(&mut self, day: i64, seconds: i64, restarts: bool) {
        set_clock(&self.sandbox, "roadstead", day * DAY + seconds);
        let tag = format!("jump-{day:04}");
        let digest = self.push("app", &tag, 10_000 + day).await;
        assert_eq!(self.pull("app", &tag, ADMIN_TOKEN).await, digest);
        self.pull("app", "latest", ADMIN_TOKEN).await;
        if restarts {
            self.gateway.take().unwrap().stop();
            self.gateway = start_gateway(&self.sandbox);
        }
        self.sandbox.until(&format!("curl -sk {GATEWAY}/readyz | grep 'a clock differs'"));
        // Uses are reported every five seconds.
        tokio::time::sleep(Duration::from_secs(6)).await;
        set_clock(&self.sandbox, "roadstead", day * DAY);

        let entries = self.get("v4/virtual_registries/container/upstreams/1/cache_entries?per_page=100").await;
        assert!(
            entries.to_string().contains(&format!("/build-{:04}", day - 5)),
            "the wrong clock has deleted a recent image"
        );
        assert!(
            self.get("v1/tokens").await.to_string().contains(&format!("job-{day:04}")),
            "the wrong clock has deleted a valid token"
        );

        // Counts are recorded once in a real minute and at a stop, so those of some days are missing.
        let [first, last] = [30, 3].map(|ago| self.sandbox.run(&format!("date -u -d '{ago} days ago' +%F")));
        assert_ne!(
            self.get(&format!("v1/usage?group_by=day&from={first}&to={last}")).await,
            json!([]),
            "the wrong clock has deleted statistics"
        );

        // These two count as just used until the time of the wrong clock. docs/fixing/outages.md#clock-skew gives this remedy.
        if seconds > RETAINED_DAYS * DAY {
            self.sandbox.run(&format!(
                "ROADSTEAD_TOKEN={ADMIN_TOKEN} roadstead image delete app:{tag} app:latest --url https://localhost:8080 --ca server.pem"
            ));
        }
    }

    /// In the order of [`SIZES`].
    async fn sizes(&self) -> [u64; 3] {
        eventually("retired objects are deleted", async || self.get("v1/storage").await["reclaimable_bytes"] == 0)
            .await;
        self.sandbox.run(&format!("rm -f snapshot; roadstead cluster snapshot --node {NODE} --out snapshot"));
        let in_store = |folder: &str| files(&self.sandbox.path("gateways/blobs").join(folder));
        let images = in_store("sha256").iter().filter_map(|file| Some(file.metadata().ok()?.len())).sum();
        [self.sandbox.path("snapshot").metadata().unwrap().len(), images, in_store("audit").len() as u64]
    }
}
