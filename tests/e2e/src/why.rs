//! Pulls of the Docker engine fail, through HAProxy and two gateways. One second after each, `roadstead why` gets only what docker printed,
//! and has to name the cause.

use std::time::Duration;

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{
    Auth, Bandwidth, Config, Credentials, Effect, Fault, Kind, RateLimit, TokenAuth, Upstream,
};
use roadstead_testkit::cluster::{self, ADMIN_TOKEN};
use roadstead_testkit::{Ended, Process, Roadstead, Sandbox, eventually};

use crate::support::engines::start_docker;

const BALANCER: &str = "127.0.0.1:8080";
const GATEWAYS: [(&str, &str); 2] = [("gw-a", "127.0.0.1:8091"), ("gw-b", "127.0.0.1:8092")];

/// `logasap` logs a request when its response begins. The source address distinguishes the balancer from its clients.
const HAPROXY: &str = r#"
global
    log stdout format raw local0
    maxconn 200
defaults
    mode http
    log global
    option logasap
    log-format "%s %ST %HM %HP"
    timeout connect 10s
    timeout client 5m
    timeout server 5m
listen registry
    bind 127.0.0.1:8080
    balance roundrobin
    source 127.0.0.2
    http-request set-header X-Forwarded-For %[src]
    option redispatch 1
    server gw-a 127.0.0.1:8091
    server gw-b 127.0.0.1:8092
"#;

#[tokio::test(flavor = "multi_thread")]
async fn causes_at_the_upstream_and_in_the_configuration_are_found() {
    let cluster = DiagnosisFixture::start();
    let with_fault = |fault| Config { faults: vec![fault], ..Config::default() };
    // The timeouts of this case take most of the time, so the others run meanwhile.
    let silent = cluster.add_registry("alder", with_fault(Fault::new(Effect::Hold)), "").await;
    let credentials = Some(Credentials::new("robot", "right"));
    let private = Config {
        auth: Auth::Token(TokenAuth { credentials, anonymous: false, ..TokenAuth::default() }),
        ..Config::default()
    };
    let used_up = RateLimit { anonymous: 100, spent: 100, retry_after: true, ..RateLimit::default() };
    cluster.sandbox.write("password", "wrong");

    let mut cases = Vec::new();
    for (name, config, options, cause) in [
        ("birch", Config::default(), "", "upstream_unavailable"),
        ("cedar", private, "--username robot --password-file password --no-test", "upstream_credentials"),
        ("elm", Config::default(), "--filter 'deny elm/app'", "rule"),
        ("fir", Config { rate_limit: Some(used_up), ..Config::default() }, "", "rate_limit"),
        ("hazel", with_fault(Fault::new(Effect::Corrupt { at: 500_000 }).on(Kind::BlobGet)), "", "damaged_content"),
        ("larch", Config::default(), "", "not_found"),
    ] {
        let case = cluster.add_registry(name, config, options).await;
        match cause {
            "upstream_unavailable" => case.upstream.stop().await,
            "not_found" => case.upstream.remove("larch/app", "1"),
            _ => {}
        }
        cases.push((case, cause));
    }

    std::thread::scope(|threads| {
        threads.spawn(|| cluster.fails_by(&silent, "upstream_timeout"));
        for (case, cause) in &cases {
            let printed = cluster.fails_by(case, cause);
            if *cause == "upstream_unavailable" {
                assert_eq!(cluster.why("reader", &printed), *cause);
            }
            if matches!(*cause, "rule" | "not_found") {
                cluster.builds_fail_by(case, cause);
            }
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn causes_at_the_client_and_at_the_gateways_are_found() {
    let mut cluster = DiagnosisFixture::start();

    let too_large = cluster.add_registry_with_layer("oak", 24_000_000, Config::default(), "").await;
    cluster.fails_by(&too_large, "client_disk_full");

    // A rolling restart interrupts each attempt of the engine. The last gateway that sent the layer stays stopped.
    let slow = Config { bandwidth: Bandwidth::total(100_000), ..Config::default() };
    let slow = cluster.add_registry_with_layer("pine", 16_000_000, slow, "").await;
    let mut pull = cluster.sandbox.start("pull", &format!("docker pull {}", slow.name));
    let mut stopped = None;
    for attempt in 0.. {
        let sender = || cluster.senders_of(slow.image.layers()[0].digest()).get(attempt).copied();
        eventually("the layer is sent, or the pull has ended", async || sender().is_some() || !pull.is_running()).await;
        let Some(sender) = sender() else { break };
        if let Some(index) = stopped.replace(sender) {
            cluster.gateways[index] = Some(start_gateway(&cluster.sandbox, index));
        }
        cluster.gateways[sender].take().unwrap().stop();
    }
    assert_eq!(cluster.why("maintainer", &failed(&pull.ended())), "gateway_stopped");
    slow.upstream.stop().await;
    cluster.gateways[stopped.unwrap()] = Some(start_gateway(&cluster.sandbox, stopped.unwrap()));

    let not_stored = cluster.add_registry("rowan", Config::default(), "").await;
    cluster.sandbox.fill_disk("gateways");
    cluster.sandbox.run(&format!("docker pull {}", not_stored.name));
    assert_eq!(cluster.why("maintainer", &not_stored.name), "storage");
    cluster.sandbox.free_disk("gateways");

    let expired = cluster.add_registry("maple", Config::default(), "").await;
    // A busy machine may need longer for the login than the token is valid.
    let token = [4, 16, 64].into_iter().find_map(|seconds| {
        let name = format!("short-{seconds}");
        cluster.create_token(&name, &format!("--expires-in {seconds}s"));
        (cluster.sandbox.output(&login(&name)).code == Some(0)).then(|| cluster.sandbox.read(&name))
    });
    for (_, address) in GATEWAYS {
        let url = format!("http://{address}/jwt/auth?service=dependency_proxy");
        cluster.sandbox.until(&format!(
            "test 401 = $(curl -sS -o /dev/null -w '%{{http_code}}' -u ci:{} {url})",
            token.as_ref().unwrap()
        ));
    }
    cluster.fails_by(&expired, "sign_in");
}

struct DiagnosisFixture {
    gateways: [Option<Roadstead>; 2],
    balancer: Process,
    _others: [Process; 2],
    sandbox: Sandbox,
}

/// Each case has its own upstream and registry, so that no failure affects another one.
struct Case {
    upstream: Upstream,
    image: Image,
    /// The name to pull. It appears in what docker prints, so it does not name the cause.
    name: String,
}

/// Without a storage budget, a gateway would delete images when its disk is filled, and the disk would not stay full.
fn start_gateway(sandbox: &Sandbox, index: usize) -> Roadstead {
    let (name, listen) = GATEWAYS[index];
    let options = format!(
        "--listen {listen} --admin-listen 127.0.0.1:0 --trusted-proxy 127.0.0.2 --upstream unused=http://127.0.0.1:9 \
         --min-free-space 4MiB --storage-budget 1GB --drain-timeout 1s"
    );
    cluster::start_gateway(sandbox, name, &options)
}

fn login(token_file: &str) -> String {
    format!("docker login --username ci --password-stdin {BALANCER} <{token_file}")
}

#[track_caller]
fn failed(pull: &Ended) -> String {
    assert_eq!(pull.code, Some(1), "{}", pull.output());
    pull.output()
}

impl DiagnosisFixture {
    fn start() -> Self {
        let sandbox = Sandbox::new();
        // Other tests keep the disk busy, and one sync of the node could then take longer than the second under test.
        sandbox.add_disk("node", 64);
        sandbox.add_disk("gateways", 96);
        sandbox.add_disk("/var/lib/docker", 16);
        // By default the engine tries a layer five times, which takes 50 s. With this setting, version 20.10 still tries twice.
        let docker = start_docker(&sandbox, r#"{ "storage-driver": "vfs", "max-download-attempts": 1 }"#);
        let node = cluster::start_node(&sandbox);
        let gateways = [0, 1].map(|index| Some(start_gateway(&sandbox, index)));
        sandbox.write("haproxy.cfg", HAPROXY);
        let balancer = sandbox.start("balancer", "haproxy -db -f haproxy.cfg");
        sandbox.set("ROADSTEAD_URL", format!("http://{BALANCER}"));
        sandbox.set("ROADSTEAD_TOKEN", ADMIN_TOKEN);
        sandbox.until("roadstead registry list");
        let cluster = Self { gateways, balancer, _others: [docker, node], sandbox };
        for role in ["maintainer", "reader"] {
            cluster.create_token(role, &format!("--role {role}"));
        }
        cluster.sandbox.until(&login("reader"));
        cluster
    }

    /// Writes the token to a file with its name.
    fn create_token(&self, name: &str, options: &str) {
        let created = self.sandbox.json(&format!("roadstead token create {name} {options} --output json"));
        self.sandbox.write(name, created["token"].as_str().unwrap());
    }

    async fn add_registry(&self, name: &str, config: Config, options: &str) -> Case {
        self.add_registry_with_layer(name, 1_000_000, config, options).await
    }

    async fn add_registry_with_layer(&self, name: &str, size: u64, config: Config, options: &str) -> Case {
        let registry = self.sandbox.json(&format!("roadstead registry create {name} --output json"));
        let (id, prefix) = (registry["id"].as_u64().unwrap(), registry["pull_prefix"].as_str().unwrap());
        let upstream = Upstream::start(config).await.unwrap();
        let image = Image::builder(id).layers(&[size]).tar().build();
        upstream.push(&format!("{name}/app"), "1", &image);
        let url = upstream.url();
        self.sandbox
            .run(&format!("roadstead upstream create {name} {url} --registry {id} --host-only false {options}"));
        // `explain` waits until its gateway uses the current configuration for pulls, and sends no request to the upstream.
        for (_, address) in GATEWAYS {
            self.sandbox.run(&format!(
                "roadstead image explain any/image:1 --registry {id} --output json --url http://{address}"
            ));
        }
        Case { upstream, image, name: format!("{BALANCER}/{prefix}/{name}/app:1") }
    }

    /// Returns what docker has printed.
    fn fails_by(&self, case: &Case, cause: &str) -> String {
        let printed = failed(&self.sandbox.output(&format!("docker pull {}", case.name)));
        assert_eq!(self.why("maintainer", &printed), cause, "{printed}");
        printed
    }

    /// Builds an image from that of the case, with Docker's legacy builder and with BuildKit.
    fn builds_fail_by(&self, case: &Case, cause: &str) {
        self.sandbox.write("build/Dockerfile", &format!("FROM {}\nRUN make\n", case.name));
        for buildkit in [0, 1] {
            let log = failed(&self.sandbox.output(&format!("DOCKER_BUILDKIT={buildkit} docker build build")));
            assert_eq!(self.why("maintainer", &log), cause, "{log}");
        }
    }

    /// The cause that `roadstead why` finds for a text.
    fn why(&self, token_file: &str, text: &str) -> String {
        // This second is the promise under test.
        std::thread::sleep(Duration::from_secs(1));
        let answer =
            self.sandbox.json(&format!("roadstead why - --output json --token-file {token_file} <<'END'\n{text}\nEND"));
        answer["cause"].as_str().unwrap().to_owned()
    }

    /// The gateways that have begun to send a blob, in order.
    fn senders_of(&self, digest: &str) -> Vec<usize> {
        let log = self.balancer.printed_so_far();
        let sent = log
            .lines()
            .filter(|line| line.ends_with(digest) && (line.contains(" 200 GET ") || line.contains(" 206 GET ")));
        sent.filter_map(|line| GATEWAYS.iter().position(|(name, _)| line.starts_with(name))).collect()
    }
}
