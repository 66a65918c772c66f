//! What Docker, containerd through CRI and podman do with hosts that have no upstream, and with images that Roadstead
//! may not read, in both modes. To test another Docker, name it in `ROADSTEAD_TEST_DOCKER`.

use roadstead_testkit::{Process, Sandbox};

use super::fixture::{
    ORIGINS_ADDRESS, PASSWORD, PRIVATE_HOST, PUBLIC_HOST, RunnerFixture, SERVER_ADDRESS, USER, create_certificate,
};
use super::{assert_runner_token_stayed_secret, cri, is_refusal};
use crate::support::distribution::ADDRESS;
use crate::support::engines::{DOCKER_SETTINGS, docker_version, remove_images};

const MODES: [&str; 2] = ["enforce", "fallback"];
const LOCAL_HOST: &str = "localhost:5000";
const BALANCER_ADDRESS: &str = "10.77.0.4";

/// A load balancer that logs all credentials that are sent to Roadstead.
const BALANCER_CONF: &str = r#"
    daemon off;
    user root;
    pid DIRECTORY/balancer.pid;
    events {}
    http {
        log_format requests '$request_method $request_uri $status "$http_authorization" "$request_body"';
        access_log DIRECTORY/balancer.log requests;
        server {
            listen BALANCER_ADDRESS:443 ssl;
            ssl_certificate DIRECTORY/server.pem;
            ssl_certificate_key DIRECTORY/server.key;
            client_max_body_size 0;
            proxy_set_header Host $http_host;
            location / { proxy_pass https://SERVER_ADDRESS; }
        }
    }"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Engine {
    Docker,
    Cri,
    Podman,
}

/// Where a pull got its image.
#[derive(Debug, PartialEq, Eq)]
enum Source {
    Roadstead,
    Origin,
    /// Roadstead or the engine's policy refused it, and the origin sent nothing.
    Refused,
    /// The pull failed for another reason.
    Failed,
}

/// A runner with one engine under test.
struct Runner<'a> {
    fixture: RunnerFixture<'a>,
    sandbox: &'a Sandbox,
    engine: Engine,
    _balancer: Process,
}

impl<'a> Runner<'a> {
    fn start(sandbox: &'a Sandbox, engine: Engine) -> Self {
        let fixture = RunnerFixture::start_current(sandbox);
        let settings = BALANCER_CONF
            .replace("DIRECTORY", &sandbox.path("").display().to_string())
            .replace("BALANCER_ADDRESS", BALANCER_ADDRESS)
            .replace("SERVER_ADDRESS", SERVER_ADDRESS);
        sandbox.write("balancer.conf", &settings);
        sandbox.write("/etc/hosts", &sandbox.read("/etc/hosts").replace(SERVER_ADDRESS, BALANCER_ADDRESS));
        let balancer = sandbox.start("balancer", "nginx -e stderr -c $PWD/balancer.conf");
        sandbox.until("roadstead whoami");

        sandbox.run("roadstead token create pool --out runner.token");
        Self { fixture, sandbox, engine, _balancer: balancer }
    }

    fn client(&self) -> &'static str {
        match self.engine {
            Engine::Docker => "docker",
            Engine::Cri => "containerd",
            Engine::Podman => "podman",
        }
    }

    fn install(&self, mode: &str, options: &str) {
        let client = self.client();
        self.sandbox.run(&format!(
            "roadstead client-config install {client} --mode {mode} --token-file runner.token {options}"
        ));
    }

    async fn publish(&self, repository: &str) {
        self.fixture.registry.push_image(repository, &["amd64"]).await;
    }

    /// Pulls an image that the engine does not have. `login` is the job's own for the image's host.
    fn try_pull(&self, image: &str, login: Option<[&str; 2]>) -> Result<(), String> {
        if self.engine == Engine::Cri {
            self.sandbox.run("ctr -n k8s.io images ls -q | xargs -r ctr -n k8s.io images rm --sync");
            return cri::pull(self.sandbox, image, login);
        }

        let (client, host) = (self.client(), image.split('/').next().unwrap());
        self.sandbox.run(remove_images(client));
        let sign_in = login.map_or_else(String::new, |[user, password]| {
            format!("export DOCKER_CONFIG=$(mktemp -dp $PWD); {client} login -u {user} -p {password} {host};")
        });
        let ended = self.sandbox.output(&format!("{sign_in} {client} pull -q {image}"));
        println!("{image}: {}", ended.output());
        if ended.code == Some(0) { Ok(()) } else { Err(ended.output()) }
    }

    fn pull_with(&self, image: &str, login: Option<[&str; 2]>) -> Source {
        let before = self.fixture.direct_requests().len();
        let result = self.try_pull(image, login);
        let requests = self.fixture.direct_requests().split_off(before);
        let has_asked_for = |part: &str| requests.iter().any(|request| request.contains(part));

        match result {
            Ok(()) if has_asked_for("/manifests/") => Source::Origin,
            Ok(()) => Source::Roadstead,
            Err(error) if is_refusal(&error) && !has_asked_for("/manifests/") => Source::Refused,
            // podman reads the manifest before its policy.
            Err(error) if error.contains("rejected by policy") && !has_asked_for("/blobs/") => Source::Refused,
            Err(_) => Source::Failed,
        }
    }

    fn pull(&self, image: &str) -> Source {
        self.pull_with(image, None)
    }

    fn pull_with_login(&self, image: &str) -> Source {
        self.pull_with(image, Some([USER, PASSWORD]))
    }

    #[track_caller]
    fn assert_credentials_went_only_to_their_server(&self) {
        assert_runner_token_stayed_secret(&self.fixture);
        let login = self.sandbox.run(&format!("printf %s {USER}:{PASSWORD} | base64"));
        let log = self.sandbox.read("balancer.log");
        assert!(log.contains("?ns=") || self.engine == Engine::Podman, "{log}");
        assert!(!log.contains(&login) && !log.contains(&format!("password={PASSWORD}")), "{log}");
    }
}

/// What becomes of a pull that Roadstead refuses.
fn when_refused(mode: &str) -> Source {
    if mode == "enforce" { Source::Refused } else { Source::Origin }
}

async fn assert_rules_apply_at_a_host_without_an_upstream(engine: Engine) {
    let sandbox = Sandbox::new();
    let runner = Runner::start(&sandbox, engine);
    for repository in ["vendor/app", "vendor/denied", "vendor/recalled"] {
        runner.publish(repository).await;
    }
    let recalled = runner.fixture.registry.by_digest("vendor/recalled:1").await;
    let digest = recalled.split_once('@').unwrap().1;
    // podman can only be told about a host by name.
    let options = if engine == Engine::Podman { format!("--include {PUBLIC_HOST}") } else { String::new() };
    runner.install("enforce", &options);
    assert_eq!(runner.pull(&format!("{PUBLIC_HOST}/vendor/recalled:1")), Source::Roadstead);
    sandbox.run(&format!(
        "roadstead rule create 'deny **/vendor/denied' --yes
         roadstead image recall {PUBLIC_HOST}/{recalled} --reason malware --yes"
    ));

    for mode in MODES {
        runner.install(mode, &options);

        assert_eq!(runner.pull(&format!("{PUBLIC_HOST}/vendor/app:1")), Source::Roadstead, "{mode}");
        for image in ["vendor/denied:1", "vendor/recalled:1", &recalled] {
            assert_eq!(runner.pull(&format!("{PUBLIC_HOST}/{image}")), when_refused(mode), "{mode} {image}");
        }

        if engine != Engine::Podman {
            for image in [
                format!("{PUBLIC_HOST}:443/vendor/denied:1"),
                format!("{PRIVATE_HOST}/vendor/denied:1"),
                format!("{PRIVATE_HOST}/vendor/recalled@{digest}"),
            ] {
                assert_eq!(runner.pull(&image), when_refused(mode), "{mode} {image}");
            }
            let local = runner.try_pull(&format!("{LOCAL_HOST}/vendor/denied:1"), None);
            assert_eq!(local.is_err_and(|error| is_refusal(&error)), mode == "enforce", "{mode}");
        }

        // A cached image does not need its origin, even for the attestation that Docker 29 pulls with it.
        sandbox.run("touch outage");
        assert_eq!(runner.pull(&format!("{PUBLIC_HOST}/vendor/app:1")), Source::Roadstead, "{mode}");
        sandbox.run("rm outage");

        let firewall = format!("INPUT -d {BALANCER_ADDRESS} -p tcp -j REJECT --reject-with tcp-reset");
        sandbox.run(&format!("iptables -A {firewall}"));
        let expected = if mode == "enforce" { Source::Failed } else { Source::Origin };
        assert_eq!(runner.pull(&format!("{PUBLIC_HOST}/vendor/app:1")), expected, "{mode} without Roadstead");
        sandbox.run(&format!("iptables -D {firewall}"));
    }
    runner.assert_credentials_went_only_to_their_server();
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_apply_to_docker_at_a_host_without_an_upstream() {
    assert_rules_apply_at_a_host_without_an_upstream(Engine::Docker).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_apply_to_the_kubelet_at_a_host_without_an_upstream() {
    assert_rules_apply_at_a_host_without_an_upstream(Engine::Cri).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_apply_to_podman_at_an_included_host() {
    assert_rules_apply_at_a_host_without_an_upstream(Engine::Podman).await;
}

async fn assert_private_images_come_from_their_origin(engine: Engine) {
    let sandbox = Sandbox::new();
    let runner = Runner::start(&sandbox, engine);
    for repository in ["acme/app", "acme/denied", "vendor/app"] {
        runner.publish(repository).await;
    }
    sandbox.run("roadstead rule create 'deny **/acme/denied' --yes");

    for mode in MODES {
        runner.install(mode, "");
        for host in ["docker.io", "ghcr.io", PUBLIC_HOST, PRIVATE_HOST] {
            let image = format!("{host}/acme/app:1");
            assert_eq!(runner.pull_with_login(&image), Source::Origin, "{mode} {image}");
            assert!(runner.try_pull(&image, None).is_err(), "{mode} {image}");
            assert_eq!(runner.pull_with_login(&format!("{host}/acme/denied:1")), when_refused(mode), "{mode} {host}");
        }
        for host in [LOCAL_HOST, ADDRESS] {
            assert_eq!(runner.try_pull(&format!("{host}/vendor/app:1"), None), Ok(()), "{mode} {host}");
        }
    }
    for host in ["ghcr.io", PUBLIC_HOST, PRIVATE_HOST] {
        sandbox.until(&format!("roadstead image who {host}/acme/app:1 | grep token:pool"));
    }

    // Roadstead learns the digest of a private tag only when the engine requests it.
    runner.publish("acme/recalled").await;
    let recalled = runner.fixture.registry.by_digest("acme/recalled:1").await;
    sandbox.run(&format!("roadstead image recall {} --reason malware --yes", recalled.split_once('@').unwrap().1));
    runner.install("enforce", "");
    for host in [PRIVATE_HOST, PUBLIC_HOST, "ghcr.io"] {
        assert_eq!(runner.pull_with_login(&format!("{host}/{recalled}")), Source::Refused, "{host}");
        assert!(runner.try_pull(&format!("{host}/acme/recalled:1"), Some([USER, PASSWORD])).is_err(), "{host}");
    }

    // A challenge for a dead token would make containerd send the job's password.
    sandbox.run("roadstead token rotate pool --overlap 0s");
    for mode in MODES {
        sandbox.run(&format!("roadstead client-config mode {mode}"));
        for host in ["ghcr.io", PRIVATE_HOST] {
            let is_pulled = runner.pull_with_login(&format!("{host}/acme/app:1")) == Source::Origin;
            assert_eq!(is_pulled, mode == "fallback", "{mode} {host}");
        }
    }
    runner.assert_credentials_went_only_to_their_server();
}

#[tokio::test(flavor = "multi_thread")]
async fn docker_pulls_private_images_with_the_jobs_login() {
    assert_private_images_come_from_their_origin(Engine::Docker).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_kubelet_pulls_private_images_with_a_pull_secret() {
    assert_private_images_come_from_their_origin(Engine::Cri).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn podman_refuses_other_hosts_under_an_allowlist_and_still_pushes_to_them() {
    let sandbox = Sandbox::new();
    let runner = Runner::start(&sandbox, Engine::Podman);
    for repository in ["acme/app", "vendor/app"] {
        runner.publish(repository).await;
    }
    sandbox.write(".config/containers/policy.json", r#"{"default": [{"type": "insecureAcceptAnything"}]}"#);
    sandbox.write(
        ".config/containers/registries.conf",
        &format!("[[registry]]\nlocation = '{LOCAL_HOST}'\ninsecure = true"),
    );
    sandbox.run(&format!(
        "for names in ghcr.io {PRIVATE_HOST}/acme {LOCAL_HOST}; do roadstead rule create \"allow $names/**\" --yes; done
         roadstead rule create 'deny **' --yes"
    ));

    for mode in MODES {
        runner.install(mode, "");

        for host in [PUBLIC_HOST, PRIVATE_HOST] {
            assert_eq!(runner.pull(&format!("{host}/vendor/app:1")), when_refused(mode), "{mode} {host}");
        }
        assert_eq!(runner.pull_with_login(&format!("{PRIVATE_HOST}/acme/app:1")), Source::Origin, "{mode}");
        assert_eq!(runner.try_pull(&format!("{LOCAL_HOST}/vendor/app:1"), None), Ok(()), "{mode}");
        // podman does not use a job's login after a redirect.
        let is_pulled = runner.pull_with_login("ghcr.io/acme/app:1") == Source::Origin;
        assert_eq!(is_pulled, mode == "fallback", "{mode}");

        for image in ["images.example.com/all/ghcr.io/vendor/app:1", "ghcr.io/vendor/app:1"] {
            assert_eq!(runner.pull(image), Source::Roadstead, "{mode} {image}");
        }
        for host in [PUBLIC_HOST, LOCAL_HOST] {
            sandbox
                .run(&format!("podman push --creds {USER}:{PASSWORD} ghcr.io/vendor/app:1 {host}/acme/pushed:{mode}"));
        }
    }
    runner.assert_credentials_went_only_to_their_server();
}

#[tokio::test(flavor = "multi_thread")]
async fn docker_pushes_to_a_host_without_an_upstream_or_names_the_remedy() {
    let sandbox = Sandbox::new();
    let runner = Runner::start(&sandbox, Engine::Docker);
    runner.publish("library/base").await;
    let hosts = [PUBLIC_HOST, PRIVATE_HOST, LOCAL_HOST];
    sandbox
        .run(&format!("for host in {PUBLIC_HOST} {PRIVATE_HOST}; do docker login -u {USER} -p {PASSWORD} $host; done"));
    let push = |host: &str, tag: &str| {
        sandbox.write("app/Dockerfile", "FROM base:1\nCOPY name /\n");
        sandbox.write("app/name", &format!("{host} {tag}"));
        format!("docker build -q -t {host}/acme/app:{tag} app; docker push {host}/acme/app:{tag}")
    };

    runner.install("fallback", "");
    for host in hosts {
        sandbox.run(&push(host, "fallback"));
    }

    runner.install("enforce", "");
    for host in hosts {
        let ended = sandbox.output(&push(host, "enforce"));
        println!("{}", ended.output());
        if docker_version(&sandbox) < 29 {
            assert!(ended.code != Some(0) && ended.output().contains("--include"), "{host}");
        } else {
            assert_eq!(ended.code, Some(0), "{host}");
        }
    }

    runner.install("enforce", &hosts.map(|host| format!("--include {host}")).join(" "));
    sandbox.run("roadstead rule create 'deny **/acme/app' --yes");
    for host in hosts {
        sandbox.run(&push(host, "included"));
    }
    for host in hosts {
        assert!(runner.try_pull(&format!("{host}/acme/app:included"), None).is_err_and(|error| is_refusal(&error)));
    }
    runner.assert_credentials_went_only_to_their_server();
}

/// Starts another registry with the same images at `port` of the origins' address. `tls` is its setting of that name.
fn start_registry(sandbox: &Sandbox, port: u16, tls: &str) -> Process {
    sandbox.write(
        &format!("{port}.yml"),
        &format!(
            "version: 0.1\nstorage: {{filesystem: {{rootdirectory: registry}}}}\n\
             http: {{addr: '{ORIGINS_ADDRESS}:{port}', tls: {{{tls}}}}}\n"
        ),
    );
    let registry = sandbox.start(&port.to_string(), &format!("docker-registry serve {port}.yml"));
    sandbox.until(&format!("echo >/dev/tcp/{ORIGINS_ADDRESS}/{port}"));
    registry
}

#[tokio::test(flavor = "multi_thread")]
async fn dockers_own_settings_for_hosts_keep_working_under_the_rules_and_after_removal() {
    let sandbox = Sandbox::new();
    let runner = Runner::start(&sandbox, Engine::Docker);
    for repository in ["vendor/app", "vendor/denied"] {
        runner.publish(repository).await;
    }
    create_certificate(&sandbox, "own", &[PRIVATE_HOST]);
    let tls = "certificate: own.pem, key: own.key";
    let _registries = [(5001, ""), (5002, tls), (5003, tls)].map(|(port, tls)| start_registry(&sandbox, port, tls));
    let [plain, unverified, with_ca] = [5001, 5002, 5003].map(|port| format!("{PRIVATE_HOST}:{port}"));

    let settings =
        serde_json::json!({"features": {"containerd-snapshotter": true}, "insecure-registries": [plain, unverified]});
    sandbox.write(DOCKER_SETTINGS, &settings.to_string());
    sandbox.run(&format!(
        "install -D own.pem /etc/docker/certs.d/{with_ca}/ca.crt; cp -a /etc/docker before
         cat company.pem >>system.pem; roadstead rule create 'deny **/vendor/denied' --yes"
    ));
    let runner = Runner { fixture: runner.fixture.with_docker_restarted(), ..runner };
    sandbox.run("docker login -u ci --password-stdin images.example.com <runner.token");

    for mode in MODES {
        runner.install(mode, "");
        assert_eq!(runner.pull("images.example.com/all/ghcr.io/vendor/app:1"), Source::Roadstead, "{mode}");

        for host in [&plain, &unverified, &with_ca] {
            let denied = runner.try_pull(&format!("{host}/vendor/denied:1"), None);
            assert_eq!(denied.is_err_and(|error| is_refusal(&error)), mode == "enforce", "{mode} {host}");
            assert_eq!(runner.try_pull(&format!("{host}/vendor/app:1"), None), Ok(()), "{mode} {host}");

            sandbox.write("app/Dockerfile", &format!("FROM {host}/vendor/app:1\nCOPY Dockerfile /{mode}\n"));
            sandbox.run(&format!("docker build -q -t {host}/acme/app:{mode} app; docker push {host}/acme/app:{mode}"));
        }
    }

    sandbox.run("roadstead client-config remove docker; diff -r before /etc/docker");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_does_not_take_a_fallback_for_a_bypass() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start_current(&sandbox);
    runner.registry.push_image("library/denied", &["amd64"]).await;
    sandbox.run("roadstead rule create 'deny docker.io/library/denied'");
    runner.enforce();
    sandbox.run("roadstead client-config mode fallback");

    for client in ["docker", "containerd"] {
        let report = sandbox.fails(&format!("roadstead doctor --refused library/denied:1 --with {client}"));
        assert!(report.contains("reached Roadstead first"), "{report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_tries_a_host_without_an_upstream() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start_current(&sandbox);
    runner.registry.push_image("library/denied", &["amd64"]).await;
    sandbox.run("roadstead rule create 'deny docker.io/library/denied'");
    runner.enforce();
    let doctor = |client: &str| format!("roadstead doctor --refused library/denied:1 --with {client}");

    for client in ["docker", "containerd"] {
        let report = sandbox.run(&doctor(client));
        assert!(report.contains("rules also apply to hosts without an upstream"), "{report}");

        // Engines ignore a file with a value of the wrong type, which only a pull reveals.
        sandbox.run(&format!(
            "sed -i 's/^header.roadstead-no-fallback.*/dial_timeout = 1/' /etc/{client}/certs.d/_default/hosts.toml"
        ));
        let report = sandbox.fails(&doctor(client));
        assert!(report.contains("not enforced for hosts without an upstream"), "{report}");
    }
}
