//! Real engines, configured only by `roadstead client-config install`, use unchanged image names.

mod attestations;
mod buildx;
mod cri;
mod docker_in_docker;
mod every_host;
mod failures;
mod fallback;
mod fixture;
mod gitlab_ci;
mod hardened_images;
mod job_tokens;
mod other_users;
mod probe;
mod pushes;
mod restart;

use roadstead_testkit::Sandbox;
use roadstead_testkit::documentation::page;

use self::fixture::{PASSWORD, RunnerFixture, USER};
use crate::guides::installation::follow;
use crate::support::distribution::{ADDRESS, GREETING};
use crate::support::engines::{docker_version, remove_images};

const ENGINES: [&str; 3] = ["docker", "containerd", "podman"];
const HUB_NAMES: [&str; 4] = ["docker.io", "index.docker.io", "registry-1.docker.io", "registry.hub.docker.com"];
const CTR_HOSTS: &str = "--hosts-dir /etc/containerd/certs.d";

fn pull(engine: &str, image: &str) -> String {
    match engine {
        "containerd" => format!("ctr images pull {CTR_HOSTS} {image} >&2"),
        _ => format!("{engine} pull -q {image} >&2"),
    }
}

/// The command line that pulls an image if necessary, and runs it.
fn run(engine: &str, image: &str) -> String {
    match engine {
        "containerd" => format!("{}; ctr run --rm {image} job", pull(engine, image)),
        "podman" => format!("podman run --rm --network none {image}"),
        _ => format!("docker run --rm --network none {image}"),
    }
}

/// Whether an engine has printed a refusal. Some show the status line of the response, and others its body.
fn is_refusal(printed: &str) -> bool {
    printed.contains("403 Forbidden") || printed.contains("may not be pulled")
}

#[track_caller]
fn assert_runner_token_stayed_secret(runner: &RunnerFixture<'_>) {
    let token = runner.sandbox.read("runner.token");
    let encoded = runner.sandbox.run("printf ci:%s $(cat runner.token) | base64 -w0");
    let log = runner.sandbox.read("origins.log");
    assert!(![&*token, &*encoded, "Bearer"].iter().any(|secret| log.contains(secret)), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pulls_and_builds_go_through_the_cache_and_pushes_to_the_origin() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    for repository in ["library/app", "library/base", "org/tool", "org/base"] {
        runner.registry.push_image(repository, &["amd64"]).await;
    }
    runner.enforce();

    for engine in ENGINES {
        for image in ["docker.io/library/app:1", "ghcr.io/org/tool:1"] {
            assert_eq!(sandbox.run(&run(engine, image)), GREETING, "{engine} {image}");
        }
        sandbox.run(&format!("roadstead doctor --pull ghcr.io/org/tool:1 --with {engine} --token-file runner.token"));
    }
    sandbox.write("app/Dockerfile", "FROM docker.io/library/base:1\nCOPY --from=ghcr.io/org/base:1 /srv/many/1 /one\n");
    sandbox.run("docker build -t built app; podman build -t built app");
    assert_eq!(runner.direct_requests(), [""; 0]);

    for host in ["docker.io", "ghcr.io"] {
        // podman goes first, because it also uses the logins of Docker.
        for engine in ["podman", "docker"] {
            let target = format!("{host}/acme/{engine}:{host}");
            sandbox.fails(&format!("{engine} tag built {target}; {engine} push {target}"));
            sandbox.run(&format!("{engine} login -u {USER} -p {PASSWORD} {host}; {engine} push {target}"));
            sandbox.run(&format!("{engine} logout {host}"));
        }
        sandbox.run(&format!(
            "ctr images push {CTR_HOSTS} --platform linux/amd64 --user {USER}:{PASSWORD} \
             {host}/acme/containerd:{host} ghcr.io/org/tool:1"
        ));
        for engine in ENGINES {
            runner.registry.get(&format!("acme/{engine}/manifests/{host}")).await;
        }
    }

    let is_download =
        |line: &&String| line.starts_with("GET") && (line.contains("/manifests/") || line.contains("/blobs/sha"));
    assert_eq!(runner.direct_requests().iter().find(is_download), None);
    assert_runner_token_stayed_secret(&runner);
    let events = sandbox.json("roadstead audit --kind pull --output json");
    let records: Vec<_> = events.as_array().unwrap().iter().map(|event| &event["records"][0]).collect();
    assert!(!records.is_empty() && records.iter().all(|record| record["principal"]["name"] == "pool"), "{records:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_images_never_run_although_the_origin_has_them() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    let mut refused = Vec::new();
    for repository in ["library/denied", "library/recalled", "vendor/unsigned"] {
        runner.registry.push_image(repository, &["amd64"]).await;
        let tagged = format!("{repository}:1");
        refused.extend([runner.registry.by_digest(&tagged).await, tagged]);
    }
    runner.registry.push_image("vendor/signed", &["amd64"]).await;
    let (signed, recalled) = (runner.registry.by_digest("vendor/signed:1").await, &refused[2]);

    sandbox.set("COSIGN_PASSWORD", "");
    sandbox.run(&format!(
        "cosign generate-key-pair; cosign trusted-root create >root.json
         cosign sign --yes --key cosign.key --use-signing-config=false --tlog-upload=false {ADDRESS}/{signed}
         roadstead token create worker --check signed --output json | jq -r .token >worker.token
         roadstead rule create 'require docker.io/vendor/** passes signed'
         roadstead rule create 'deny docker.io/library/denied'
         roadstead image recall {recalled} --reason malware"
    ));
    let _worker = sandbox.start(
        "worker",
        "roadstead check run signed --token-file worker.token -- \
         cosign verify --key cosign.pub --insecure-ignore-tlog --trusted-root root.json {image}",
    );
    runner.enforce();

    // `doctor` looks for the record of its refusal, and only so many of a client's refusals are recorded per minute.
    let report_with = |doctor: &str, text: &str| {
        sandbox.until(&format!("{doctor} >report || true; grep '{text}' report || ! cat report"));
        sandbox.read("report")
    };

    for engine in ENGINES {
        for host in HUB_NAMES {
            sandbox.until(&run(engine, &format!("{host}/vendor/signed:1")));
            for image in &refused {
                let printed = sandbox.fails(&run(engine, &format!("{host}/{image}")));
                assert!(is_refusal(&printed), "{engine} {host}/{image}: {printed}");
            }
        }

        let doctor = format!("roadstead doctor --refused library/denied:1 --with {engine} --token-file runner.token");
        // So many refusals may also make `doctor` report that pulls are failing.
        let report = report_with(&doctor, "Refusals are enforced for docker.io");
        assert!(!report.contains("`--refused IMAGE`") && !report.contains("not tested"), "{report}");
    }
    assert_eq!(runner.direct_requests(), [""; 0]);

    // With a fallback, the same engines run the recalled image, and both `doctor` and `who` say so.
    sandbox.run("roadstead token create open-pool --output json | jq -r .token >runner.token");
    runner.install("fallback");
    for engine in ENGINES {
        assert_eq!(sandbox.run(&run(engine, &format!("docker.io/{recalled}"))), GREETING, "{engine}");
        let doctor = format!("roadstead doctor --refused library/denied:1 --with {engine}");
        let report = report_with(&doctor, "got the image from elsewhere");
        assert!(report.contains("NO  refusal") && report.contains("client-config mode enforce"), "{report}");
    }
    sandbox.until(&format!("roadstead image who {recalled} | grep token:open-pool"));
    assert_runner_token_stayed_secret(&runner);
}

#[tokio::test(flavor = "multi_thread")]
async fn rotating_the_token_under_load_fails_no_pull() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    runner.registry.push_image("library/app", &["amd64"]).await;
    runner.enforce();

    let _loops = ENGINES.map(|engine| {
        let pull = pull(engine, "docker.io/library/app:1");
        sandbox.write(&format!("{engine}.results"), "");
        let results = format!("while true; do if {pull}; then echo ok; else echo failed; fi >>{engine}.results; done");
        sandbox.start(engine, &format!("bash -c '{results}'"))
    });
    let await_more_pulls = || {
        for engine in ENGINES {
            let count = sandbox.read(&format!("{engine}.results")).lines().count();
            sandbox.until(&format!("test $(wc -l <{engine}.results) -ge {}", count + 3));
        }
    };

    await_more_pulls();
    for _ in 0..2 {
        sandbox.run("roadstead token rotate pool --out runner.token");
        await_more_pulls();
        runner.install("enforce");
        await_more_pulls();
    }
    assert!(!sandbox.run("cat *.results").contains("failed"));

    // The engines do depend on the token.
    sandbox.run("roadstead token rotate pool --overlap 0s");
    for engine in ENGINES {
        sandbox.until(&format!("grep failed {engine}.results"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_transcript_of_the_readme_caches_an_image_under_its_usual_name() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    runner.registry.push_image("library/alpine", &["amd64"]).await;
    let manifest = runner.registry.get_json("library/alpine/manifests/1").await;
    runner.registry.push_manifest("library/alpine", Some("3.20"), &manifest).await;
    sandbox.run("roadstead token create linux-runners --output json | jq -r .token >runner.token");

    follow(&sandbox, &page("../README").chapter("What it looks like"));

    sandbox.until("roadstead image who alpine:3.20 | grep token:linux-runners");

    // Docker prints the same line, even if it has fallen back to the origin.
    assert!(sandbox.run("roadstead image pulled").contains("docker.io/library/alpine:3.20@"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fleet_guide_leads_to_an_enforcing_runner_that_pulls_its_own_pushes() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    for (repository, tag) in [("library/alpine", "3.20"), ("library/hello-world", "latest")] {
        runner.registry.push_image(repository, &["amd64"]).await;
        let manifest = runner.registry.get_json(&format!("{repository}/manifests/1")).await;
        runner.registry.push_manifest(repository, Some(tag), &manifest).await;
    }
    sandbox.write("ghcr.password", PASSWORD);

    for heading in [
        "Configure a runner",
        "Choose enforce or fallback",
        "Enforce a rule",
        "Practise the way out",
        "Your own images",
        "Rotate the token",
    ] {
        follow(&sandbox, &page("guides/ci-fleet").chapter(heading));
    }

    sandbox.run(&format!("docker login -u {USER} -p {PASSWORD} ghcr.io"));
    for version in ["first", "second"] {
        sandbox.write("app/Dockerfile", &format!("FROM alpine:3.20\nLABEL version={version}\n"));
        sandbox.run(&format!("docker build --push -t ghcr.io/acme/app app; {}", remove_images("docker")));
        sandbox.until(&format!("docker pull ghcr.io/acme/app; docker inspect ghcr.io/acme/app | grep '\"{version}\"'"));
    }

    sandbox
        .run(&format!("roadstead client-config remove docker; {}; docker pull hello-world", remove_images("docker")));
}

#[tokio::test(flavor = "multi_thread")]
async fn after_leaving_a_digest_pinned_under_a_replacement_needs_the_replacements_name() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    for repository in ["library/python", "hardened/python", "library/app"] {
        runner.registry.push_image(repository, &["amd64"]).await;
    }
    let replacement = runner.registry.by_digest("hardened/python:1").await;
    let pinned = replacement.replace("hardened/", "library/");
    runner.enforce();
    sandbox.run(&format!(
        "roadstead rule create 'replace docker.io/library/python:1 with docker.io/hardened/python:1'
         docker pull python:1; docker pull {pinned}; {}",
        remove_images("docker")
    ));
    sandbox.until("roadstead image history docker.io/hardened/python:1 | grep sha256:");

    let steps = page("guides/ci-fleet").chapter("Leave Roadstead");
    let steps = steps.with("dhi.io/python:3.13", "docker.io/hardened/python:1").with("alpine:3.20", "app:1");
    let printed = follow(&sandbox, &steps);

    let short_digest = &replacement.split_once('@').unwrap().1[.."sha256:".len() + 12];
    assert!(printed.contains(short_digest), "{printed}");
    assert!(runner.direct_requests().iter().any(|request| request.contains("/library/app/manifests/")));
    assert!(sandbox.fails(&format!("docker pull {pinned}")).contains("not found"));
    sandbox.run(&format!("docker pull {replacement}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn docker_pulls_a_prefixed_name_once_the_system_trusts_the_private_ca() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    runner.registry.push_image("library/app", &["amd64"]).await;
    let pull = pull("docker", "images.example.com/all/library/app:1");

    // Before version 29, Docker ignores certs.d when it asks for a token. That is why the guide does not recommend it.
    sandbox.write("/etc/docker/certs.d/images.example.com/ca.crt", &sandbox.read("company.pem"));
    sandbox.run("docker login --username ci --password-stdin images.example.com <<<$ROADSTEAD_TOKEN");
    if docker_version(&sandbox) < 29 {
        let printed = sandbox.fails(&pull);
        assert!(printed.contains("token") && printed.contains("certificate signed by unknown authority"), "{printed}");
    }

    sandbox.run("mv /etc/docker/certs.d/images.example.com/ca.crt .");
    sandbox.run("mount -t tmpfs authorities /usr/local/share/ca-certificates");
    follow(&sandbox, &page("guides/clients").chapter("A private CA"));
    let _runner = runner.with_docker_restarted();

    sandbox.run(&pull);
}
