//! What current engines do and print when Roadstead refuses a pull, rejects their token, or is down.

use roadstead_testkit::Sandbox;
use roadstead_testkit::documentation::page;

use super::fixture::{
    CONTAINERD_STORE, CRI_SETTINGS, PASSWORD, RunnerFixture, SERVER_ADDRESS, USER, prepare_podmans_helper, start_cri,
    start_current_docker, trust_public_registries,
};
use crate::guides::installation::start_server;
use crate::support::engines::{DOCKER_SETTINGS, docker_version, remove_images};
use crate::support::public_registries::{self, CA_FILE, PRIVATE_REPOSITORY};
use crate::support::push_attested;

/// Pulls `image` with Docker, containerd's CRI and podman. Each pull must fail. Returns what a job's log would show.
#[track_caller]
fn failed_pulls(sandbox: &Sandbox, image: &str) -> [String; 3] {
    // `doctor` prints the daemon's error, which the kubelet would put into the pod's events.
    let report = sandbox.fails(&format!("roadstead doctor --pull {image} --with containerd"));
    let of_cri = report.lines().find(|line| line.contains("a CRI pull") && line.contains("failed")).expect(&report);

    let pull = |engine| sandbox.fails(&format!("{engine} pull {image}"));
    [pull("docker"), of_cri.to_owned(), pull("podman")]
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_of_a_job_shows_the_reason_for_a_denial_a_recall_and_a_failed_check() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start_current(&sandbox);
    for repository in ["library/denied", "library/recalled", "vendor/unsigned"] {
        runner.registry.push_image(repository, &["amd64"]).await;
    }
    let recalled = runner.registry.by_digest("library/recalled:1").await;
    sandbox.run(&format!(
        "roadstead rule create 'deny docker.io/library/denied' --reason 'end of life'
         roadstead image recall {recalled} --reason 'steals credentials'
         roadstead token create worker --check signed --out worker.token
         roadstead rule create 'require docker.io/vendor/** passes signed'"
    ));
    let _worker = sandbox.start(
        "worker",
        "roadstead check run signed --token-file worker.token -- sh -c 'echo no signature; exit 1' {image}",
    );
    runner.enforce();
    sandbox.until("(docker pull vendor/unsigned:1 2>&1 || true) | grep 'has failed'");

    for (image, reason) in [
        ("library/denied", "end of life"),
        ("library/recalled", "was recalled: steals credentials"),
        ("vendor/unsigned", "has failed the check `signed` (no signature)"),
    ] {
        for log in failed_pulls(&sandbox, &format!("docker.io/{image}:1")) {
            println!("{log}");
            assert!(log.contains(reason) && log.contains("(request "), "{reason}: {log}");
        }
    }
    assert_eq!(runner.direct_requests(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn given_the_log_of_a_job_with_a_dead_token_why_names_the_token_and_the_fix() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start_current(&sandbox);
    runner.registry.push_image("library/app", &["amd64"]).await;
    runner.enforce();
    sandbox.run("roadstead token rotate pool --overlap 0s");

    for log in failed_pulls(&sandbox, "docker.io/library/app:1") {
        println!("{log}");
        sandbox.write("job.log", &log);

        let why = sandbox.json("roadstead why - --output json <job.log");

        assert!(why["summary"].as_str().unwrap().contains("has been rotated"), "{log}\n{why:#}");
        let advice = why["advice"].as_str().unwrap();
        assert!(advice.contains("The token is `pool`") && advice.contains("client-config install"), "{advice}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_the_servers_packets_dropped_a_runner_is_switched_to_fallback_and_back() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start_current(&sandbox);
    for (repository, tag) in [("library/alpine", "3.20"), ("library/hello-world", "latest")] {
        runner.registry.push_image(repository, &["amd64"]).await;
        let manifest = runner.registry.get_json(&format!("{repository}/manifests/1")).await;
        runner.registry.push_manifest(repository, Some(tag), &manifest).await;
    }
    sandbox.run("roadstead rule create 'deny docker.io/library/hello-world'");
    runner.enforce();
    let blocks = page("guides/ci-fleet").chapter("Practise the way out").blocks();
    let [way_out, way_back] = [0, 1].map(|position| &blocks[position].content);

    // The limit is the promise that is tested. Without a short dial timeout, each of the pull's requests waits 30 s.
    sandbox.run(&format!("iptables -A INPUT -d {SERVER_ADDRESS} -j DROP"));
    let way_out = way_out.with("docker pull", "timeout 15 docker pull");
    println!("{}", sandbox.run(&format!("{}; echo took $SECONDS s", way_out.commands().join("; "))));
    sandbox.run("timeout 15 ctr images pull --hosts-dir /etc/containerd/certs.d docker.io/library/hello-world:latest");
    assert!(!runner.direct_requests().is_empty());

    sandbox.run(&format!("iptables -D INPUT -d {SERVER_ADDRESS} -j DROP"));
    sandbox.run(&way_back.commands().join("\n"));
    sandbox.run("env -u ROADSTEAD_URL -u ROADSTEAD_TOKEN -u ROADSTEAD_CA roadstead doctor --refused hello-world --with containerd");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_fails_on_a_node_whose_containerd_has_not_loaded_its_configuration() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start_current(&sandbox);
    runner.registry.push_image("library/denied", &["amd64"]).await;
    sandbox.run("roadstead rule create 'deny docker.io/library/denied'");
    runner.enforce();
    let doctor = "roadstead doctor --refused library/denied:1 --with containerd";
    assert!(sandbox.run(doctor).contains("Refusals are enforced for docker.io"));

    // The kubelet's containerd has other settings than those in /etc.
    sandbox.write("other.toml", &CRI_SETTINGS.replace("/etc/containerd", "/nowhere"));
    let _other = sandbox.start(
        "other",
        "containerd --config other.toml --address /run/other.sock --root $PWD/other --state /run/other",
    );
    sandbox.until("ctr --address /run/other.sock version");
    sandbox.write("/etc/crictl.yaml", "runtime-endpoint: unix:///run/other.sock\n");

    let report = sandbox.fails(doctor);

    assert!(report.contains("the pull bypassed Roadstead") && !report.contains("are enforced"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn podman_uses_the_runners_token_beside_a_jobs_own_logins_and_only_for_roadstead() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start_current(&sandbox);
    runner.registry.push_image("library/app", &["amd64"]).await;
    runner.enforce();

    sandbox.run(&format!("podman login --authfile job.json -u {USER} -p {PASSWORD} ghcr.io; podman logout --all"));
    sandbox.run("podman pull --authfile job.json docker.io/library/app:1");
    sandbox.until("roadstead image who library/app:1 | grep token:pool");
    sandbox.run("podman push --authfile job.json docker.io/library/app:1 ghcr.io/acme/app:1");

    sandbox.fails("podman push docker.io/library/app:1 ghcr.io/acme/app:2");
    super::assert_runner_token_stayed_secret(&runner);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_image_is_listed_in_fallback_mode_and_explained_to_podman_in_enforce_mode() {
    let sandbox = Sandbox::new();
    let upstreams = public_registries::start(&sandbox).await;
    push_attested(&upstreams[0], PRIVATE_REPOSITORY, "1", 10);
    let image = format!("docker.io/{PRIVATE_REPOSITORY}:1");
    let _roadstead = start_server(&sandbox, "", &format!("--upstream-ca {CA_FILE}"));
    trust_public_registries(&sandbox);
    prepare_podmans_helper(&sandbox);
    let _engines = (start_cri(&sandbox), start_current_docker(&sandbox));
    let install = "roadstead client-config install --token-file runner.token";
    sandbox.run(&format!(
        "roadstead token create pool --out runner.token; docker login -u user -p secret
         for engine in docker containerd podman; do {install} $engine --mode fallback; done"
    ));

    sandbox.run(&format!("docker pull {image}"));
    sandbox.until(&format!("roadstead why --cause not_found | grep {PRIVATE_REPOSITORY}"));

    sandbox.run("roadstead client-config mode enforce");
    sandbox.run(&format!("{}; docker pull {image}", remove_images("docker")));

    let log = sandbox.fails(&format!("podman pull {image}"));
    assert!(log.contains("if the image is private"), "{log}");
    sandbox.write("job.log", &log);
    assert!(sandbox.json("roadstead why - --output json <job.log")["advice"].to_string().contains("image is private"));

    sandbox.run(&format!("{install} podman --mode enforce --exclude docker.io; podman pull {image}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_for_the_classic_image_store_keeps_pulls_and_pushes_working() {
    const INSTALL: &str = "roadstead client-config install docker --mode enforce --token-file runner.token";
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    runner.registry.push_image("library/app", &["amd64"]).await;
    sandbox
        .run(&format!("roadstead token create pool --out runner.token; docker login -u {USER} -p {PASSWORD} ghcr.io"));

    sandbox.write(DOCKER_SETTINGS, r#"{"storage-driver": "overlay2"}"#);
    let mut runner = runner.with_docker_restarted();
    let advice = sandbox.fails(INSTALL);
    assert!(advice.contains("`storage-driver`") && advice.contains("BUILDX_NO_DEFAULT_ATTESTATIONS=1"), "{advice}");

    sandbox.write(DOCKER_SETTINGS, r#"{"storage-driver": "overlay2", "features": {"containerd-snapshotter": true}}"#);
    // Later versions do not even start with these settings.
    if docker_version(&sandbox) < 29 {
        runner = runner.with_docker_restarted();
        assert!(sandbox.fails("docker pull app:1").contains("snapshotter not loaded"));
        assert!(sandbox.fails(INSTALL).contains("has no driver `overlay2`"));
    }

    sandbox.write(DOCKER_SETTINGS, CONTAINERD_STORE);
    let runner = runner.with_docker_restarted();
    sandbox.run(INSTALL);
    sandbox.run(
        "echo FROM app:1 | BUILDX_NO_DEFAULT_ATTESTATIONS=1 docker build --tag ghcr.io/acme/app:1 -
         docker push ghcr.io/acme/app:1",
    );
    assert!(runner.registry.get_json("acme/app/manifests/1").await["layers"].is_array());
}
