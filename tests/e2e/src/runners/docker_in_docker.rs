//! The same jobs run on each version of Docker-in-Docker, without and with the volume of the guide to builders.

use std::collections::BTreeMap;

use roadstead_testkit::documentation::page;
use roadstead_testkit::{Process, Sandbox};

use super::fixture::{ORIGINS_ADDRESS, PASSWORD, RunnerFixture, SERVER_ADDRESS, Trust, USER, create_certificate};
use super::gitlab_ci::FUNCTIONS;
use crate::guides::installation::follow;
use crate::support::distribution::ADDRESS;

/// Two names of one registry with a private CA. Roadstead serves only the first.
const PRIVATE_HOSTS: [&str; 2] = ["served.example.com:5443", "other.example.com:5443"];
const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json,application/vnd.oci.image.manifest.v1+json,\
    application/vnd.docker.distribution.manifest.list.v2+json,application/vnd.docker.distribution.manifest.v2+json";

/// The engine of a job.
pub struct Engine {
    /// The folder into which its Debian packages are unpacked.
    packages: &'static str,
    arguments: &'static str,
}

/// The same version as the runner's engine.
pub const CURRENT_DOCKER: Engine = Engine { packages: "$DOCKER_PACKAGES", arguments: "" };

/// A running `docker:dind` service.
pub struct Service<'a> {
    sandbox: &'a Sandbox,
    container: String,
    /// The start of a command line, after which `docker` is the engine's own client and talks to the service.
    pub shell: String,
}

impl Engine {
    /// Gives the runner the image `dind`, whose system trusts the origins, but not the company's CA.
    pub fn import(&self, sandbox: &Sandbox) {
        let packages = self.packages;
        sandbox.run(&format!(
            "{FUNCTIONS}; start_image; install -D {{,root/etc/ssl/certs/}}origins.pem
             add_programs {packages}/usr/sbin/{{dockerd,docker-proxy}} $(command -v containerd{{,-shim-runc-v2}} runc)
             import dind --change 'VOLUME /var/lib/docker'
             mkdir job; ln -s {packages}/usr/libexec/docker/cli-plugins job/"
        ));
    }

    /// Starts the service with further `options` of `docker run`.
    pub fn start<'a>(&self, sandbox: &'a Sandbox, options: &str) -> Service<'a> {
        let origins = ["registry-1.docker.io", "ghcr.io", "served.example.com", "other.example.com"];
        let hosts: String = origins.iter().map(|host| format!(" --add-host {host}:{ORIGINS_ADDRESS}")).collect();
        let container = sandbox.run(&format!(
            "docker run --detach --privileged --dns 127.0.0.1 --add-host images.example.com:{SERVER_ADDRESS} {hosts} {options} dind \
             dockerd --host tcp://0.0.0.0:2375 --tls=false --bridge=none --iptables=false --ip6tables=false {}",
            self.arguments
        ));

        let address =
            sandbox.run(&format!("docker inspect {container} | jq -r '.[0].NetworkSettings.Networks[].IPAddress'"));
        let shell = format!(
            "export DOCKER_HOST=tcp://{address}:2375 DOCKER_CONFIG=$PWD/job PATH={}/usr/bin:$PATH",
            self.packages
        );
        sandbox.until(&format!("{shell}; docker version"));
        Service { sandbox, container, shell }
    }
}

impl Service<'_> {
    /// The engine's name in the guide's table. It mentions the image store unless that is the version's default.
    fn name(&self) -> String {
        let info = self.sandbox.json(&format!("{}; docker info --format '{{{{json .}}}}'", self.shell));
        let major: u32 = info["ServerVersion"].as_str().unwrap().split('.').next().unwrap().parse().unwrap();
        let has_containerd_store = info["DriverStatus"].to_string().contains("io.containerd.snapshotter");

        match (major, has_containerd_store) {
            (20, false) => "Docker 20.10".to_owned(),
            (..29, true) => format!("Docker {major} with the containerd image store"),
            (29.., false) => format!("Docker {major} with the classic image store"),
            _ => format!("Docker {major}"),
        }
    }
}

impl Drop for Service<'_> {
    fn drop(&mut self) {
        self.sandbox.output(&format!("docker rm --force --volumes {}", self.container));
    }
}

/// What a job did.
#[derive(Debug)]
struct JobResult {
    /// What it printed if it passed. For a push, that is the media type of the manifest.
    passed_with: Option<String>,
    has_asked_origin: bool,
}

/// Runs ordinary jobs, one after the other. Their pushes use `tag`.
fn run_jobs(runner: &RunnerFixture<'_>, service: &Service<'_>, tag: &str) -> BTreeMap<String, JobResult> {
    let build = |base: &str| {
        format!("echo FROM {base}:1 >app/Dockerfile; echo COPY . /app >>app/Dockerfile; docker build -t app app >&2")
    };
    let push = |host: &str, url: &str| {
        format!(
            "docker tag app {host}/acme/app:{tag}; docker push {host}/acme/app:{tag} >&2
             curl -fsS --cacert private.pem -H 'Accept: {MANIFEST_TYPES}' {url}/v2/acme/app/manifests/{tag} | jq -r .mediaType"
        )
    };

    let mut jobs = vec![
        (
            "login".to_owned(),
            format!("for host in docker.io ghcr.io; do docker login -u {USER} -p {PASSWORD} $host; done"),
        ),
        ("pull".to_owned(), "docker pull pulled:1 >&2".to_owned()),
        ("run".to_owned(), "docker run --rm --network none ghcr.io/org/tool:1".to_owned()),
        ("denied pull".to_owned(), "docker pull denied:1 >&2".to_owned()),
        ("denied build".to_owned(), build("denied-base")),
        ("build".to_owned(), build("base")),
        ("push".to_owned(), push("ghcr.io", &format!("http://{ADDRESS}"))),
    ];
    for host in PRIVATE_HOSTS {
        jobs.push((format!("push to {host}"), push(host, &format!("https://{host}"))));
        let image = format!("{host}/acme/app:{tag}");
        jobs.push((format!("pull from {host}"), format!("docker rmi {image} >&2; docker pull {image} >&2")));
    }

    let mut results = BTreeMap::new();
    for (name, script) in jobs {
        let requests_before = runner.direct_requests().len();
        let ended = runner.sandbox.output(&format!("{}; {script}", service.shell));
        if ended.code != Some(0) {
            println!("{tag}, {name}: {}", ended.output());
        }

        let has_asked_origin = runner.direct_requests().len() > requests_before;
        results.insert(
            name,
            JobResult { passed_with: (ended.code == Some(0)).then_some(ended.printed), has_asked_origin },
        );
    }
    results
}

/// Starts a registry for [`PRIVATE_HOSTS`], whose CA is `private.pem`.
fn start_private_registry(sandbox: &Sandbox) -> Process {
    create_certificate(sandbox, "private", &["served.example.com", "other.example.com"]);
    sandbox.run(&format!("echo {ORIGINS_ADDRESS} served.example.com other.example.com >>/etc/hosts"));
    sandbox.write(
        "private.yml",
        &format!(
            "version: 0.1\nstorage: {{filesystem: {{rootdirectory: private}}}}\n\
             http: {{addr: '{ORIGINS_ADDRESS}:5443', tls: {{certificate: private.pem, key: private.key}}}}\n"
        ),
    );

    let registry = sandbox.start("private", "docker-registry serve private.yml");
    sandbox.until(&format!("curl -f --cacert private.pem https://{}/v2/", PRIVATE_HOSTS[0]));
    registry
}

/// The words of the guide's table for jobs that pull in the same way, given how a denied image fared.
fn coverage(jobs: &[&JobResult], denied: &JobResult) -> &'static str {
    if jobs.iter().all(|job| job.has_asked_origin) && denied.passed_with.is_some() {
        return "Bypasses Roadstead";
    }

    let is_enforced = jobs.iter().chain([&denied]).all(|job| !job.has_asked_origin) && denied.passed_with.is_none();
    if is_enforced { "Enforced" } else { "Partly enforced" }
}

async fn assert_volume_does_no_harm(engine: &Engine) {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::with_trust(&sandbox, Trust::System);
    let _private = start_private_registry(&sandbox);
    for repository in ["library/pulled", "library/base", "library/denied", "library/denied-base", "org/tool"] {
        runner.registry.push_image(repository, &["amd64"]).await;
    }
    engine.import(&sandbox);
    sandbox.run(&format!(
        "mkdir app; roadstead token create pool --out runner.token
         roadstead rule create 'deny docker.io/library/denied*'
         roadstead upstream create served https://{} --host-only --upstream-ca private.pem",
        PRIVATE_HOSTS[0]
    ));

    // The runner used to mount the CA for each host. The guide moves it into the one mounted folder.
    let mut former_volumes = String::new();
    for (number, host) in PRIVATE_HOSTS.iter().enumerate() {
        sandbox.run(&format!("install -D private.pem ca-{number}/ca.crt"));
        former_volumes += &format!(" --mount type=bind,source=$PWD/ca-{number},target=/etc/docker/certs.d/{host}");
        sandbox.run(&format!("install -D private.pem /etc/docker-in-docker/certs.d/{host}/ca.crt"));
    }
    let guide = page("guides/builders");
    follow(&sandbox, &guide.chapter("Docker-in-Docker on a machine"));
    let settings = guide.block_after("<!-- file: runner -->").0;
    let volume = settings.split('"').find(|value| value.starts_with("/etc/docker-in-docker")).unwrap();

    for (name, variables) in [("plain", ""), ("driver", "--env DOCKER_DRIVER=overlay2")] {
        // That variable conflicts with the argument for the containerd image store, even without the volume.
        if !variables.is_empty() && !engine.arguments.is_empty() {
            continue;
        }
        let run = |volumes: &str, tag: &str| {
            let service = engine.start(&sandbox, &format!("{volumes} {variables}"));
            (service.name(), run_jobs(&runner, &service, tag))
        };
        let (_, before) = run(&former_volumes, &format!("{name}-before"));
        let (engine_name, after) = run(&format!("--volume {volume}"), &format!("{name}-after"));
        println!("{engine_name}, {name}: {after:#?}");

        for (job, result) in &before {
            assert!(result.passed_with.is_some(), "{name}: {job} fails without the volume");
            assert!(job.starts_with("denied") || after[job].passed_with == result.passed_with, "{name}: {job}");
        }

        let builds = coverage(&[&after["build"]], &after["denied build"]);
        let pulls = coverage(&[&after["pull"], &after["run"]], &after["denied pull"]);
        let row = format!("| {engine_name} | {builds} | {pulls} |");
        assert!(guide.0.contains(&row), "the guide lacks the row {row}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_volume_does_no_harm_on_docker_20_10() {
    assert_volume_does_no_harm(&Engine { packages: "", arguments: "" }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_volume_does_no_harm_on_docker_26() {
    assert_volume_does_no_harm(&Engine { packages: "$TOOLS/docker-26", arguments: "" }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_volume_does_no_harm_on_the_current_docker() {
    assert_volume_does_no_harm(&CURRENT_DOCKER).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_volume_does_no_harm_with_the_containerd_image_store() {
    assert_volume_does_no_harm(&Engine { arguments: "--feature=containerd-snapshotter", ..CURRENT_DOCKER }).await;
}
