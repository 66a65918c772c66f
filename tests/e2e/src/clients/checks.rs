//! Workers run the real cosign and the real Trivy, and only the images that pass reach a client.

use roadstead_synthetic::content::digest_of;
use roadstead_testkit::documentation::page;
use roadstead_testkit::{Process, Roadstead, Sandbox, eventually, repository};
use serde_json::{Value, json};

use crate::support::distribution::{ADDRESS, AS_UPSTREAM, CONFIG, Distribution, digest, index, manifest, with};
use crate::support::engines::{start_containerd, start_docker};
use crate::support::{ADMIN_TOKEN_FILE, GATEWAY, PREFIX, start_webhook_receiver};

/// The address of a registry that requires a password.
const PRIVATE: &str = "127.0.0.1:5001";

/// Serves with a rule for the check, and writes the tokens of its worker and of the team `token:shop` to files.
fn serve(sandbox: &Sandbox, check: &str) -> Roadstead {
    let roadstead = sandbox.serve(AS_UPSTREAM);
    sandbox.set("ROADSTEAD_URL", format!("http://{GATEWAY}"));
    sandbox.set("ROADSTEAD_TOKEN", sandbox.read(ADMIN_TOKEN_FILE));
    sandbox.run(&format!(
        "roadstead token create worker --check {check} --output json | jq -r .token >worker.token
         roadstead token create shop --output json | jq -r .token >shop.token
         roadstead rule create 'require docker.io/team/** passes {check}'"
    ));
    roadstead
}

fn start_worker(sandbox: &Sandbox, name: &str, arguments: &str) -> Process {
    sandbox.start(name, &format!("env ROADSTEAD_TOKEN=$(cat worker.token) roadstead check run {arguments}"))
}

/// A command that prints the repository and the digest that the team gets.
fn pull(image: &str) -> String {
    let repository = image.split([':', '@']).next().unwrap();
    format!(
        "skopeo inspect --no-tags --tls-verify=false --creds shop:$(cat shop.token) --format '{repository}@{{{{.Digest}}}}' docker://{PREFIX}/{image}"
    )
}

async fn only_images_with_the_right_signature_are_served(is_bundle: bool) {
    let sandbox = Sandbox::new();
    sandbox.set("COSIGN_PASSWORD", "");
    sandbox.run(
        "for key in vendor other; do cosign generate-key-pair --output-key-prefix $key; done
         cosign trusted-root create >root.json",
    );
    let registry = Distribution::start(&sandbox);

    let sign = |key: &str, image: &str| {
        sandbox.run(&format!(
            "cosign sign --yes --key {key}.key --use-signing-config=false --tlog-upload=false \
             --new-bundle-format={is_bundle} {ADDRESS}/{image}"
        ))
    };
    let publish = async |key: Option<&str>| {
        registry.push_image("team/app", &["amd64", "arm64"]).await;
        let image = registry.by_digest("team/app:1").await;
        if let Some(key) = key {
            sign(key, &image);
        }
        image
    };

    let _roadstead = serve(&sandbox, "signed");
    let cosign =
        "signed --every 1h -- cosign verify --key vendor.pub --insecure-ignore-tlog --trusted-root root.json {image}";
    let workers = ["first", "second"].map(|name| start_worker(&sandbox, name, cosign));

    let signed = publish(Some("vendor")).await;
    sandbox.until(&pull("team/app:1"));

    let mut refused = String::new();
    for key in [Some("other"), None] {
        refused = publish(key).await;
        sandbox.output("roadstead image warm team/app:1");
        sandbox.until(&format!("({} 2>&1 || true) | grep 'has failed the check'", pull(&refused)));
        assert_eq!(sandbox.run(&pull("team/app:1")), signed);
    }
    sandbox.until("(roadstead image explain team/app:1 || true) | grep 'no signatures found'");

    // The gateway remembers for a minute that an image has no signature.
    sign("vendor", &refused);
    let late = format!("{refused} passed");
    let log = || workers.iter().map(Process::logged_so_far).collect::<String>();
    roadstead_testkit::wait_until("the signature is found", std::time::Duration::from_mins(5), async || {
        log().contains(&late)
    })
    .await;
    sandbox.until(&format!("{} | grep {refused}", pull("team/app:1")));
    assert_eq!([&signed, &refused].map(|image| log().matches(&format!("{image} passed")).count()), [1, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn cosign_verifies_bundles() {
    only_images_with_the_right_signature_are_served(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cosign_verifies_signature_tags() {
    only_images_with_the_right_signature_are_served(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_digest_of_a_killed_worker_goes_to_the_next() {
    let sandbox = Sandbox::new();
    let registry = Distribution::start(&sandbox);
    registry.push_image("team/app", &["amd64"]).await;
    let _roadstead = serve(&sandbox, "signed");
    assert!(sandbox.fails(&pull("team/app:1")).contains("waits for a worker"));
    let killed =
        start_worker(&sandbox, "killed", "signed -- sh -c 'touch began; while echo; do sleep 1; done' {image}");
    sandbox.until("test -e began");
    killed.kill();
    let next = start_worker(&sandbox, "next", "signed -- true {image}");
    next.logged(&format!("{} passed", registry.by_digest("team/app:1").await));
    sandbox.until(&pull("team/app:1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_pull_of_each_engine_waits_for_a_scan_of_twenty_seconds() {
    let sandbox = Sandbox::new();
    let registry = Distribution::start(&sandbox);
    registry.push_image("team/app", &["amd64"]).await;
    let _roadstead = serve(&sandbox, "scanned");
    let _engines = [start_docker(&sandbox, "{}"), start_containerd(&sandbox)];
    // podman sets up its storage on first use, which must not shorten its wait.
    sandbox.run("podman images");

    let worker = start_worker(&sandbox, "worker", "scanned -- sh -c 'sleep 20; touch scanned' {image}");
    worker.logged("Waiting for digests");

    let engines = [
        ("docker", "docker pull"),
        ("containerd", "ctr images pull --plain-http"),
        ("podman", "podman pull --tls-verify=false"),
    ];
    let pulls = engines.map(|(engine, command)| {
        let line = format!("sh -c '{command} {PREFIX}/team/app:1 && test -e scanned'");
        (engine, sandbox.start(&format!("pull-with-{engine}"), &line))
    });
    for (engine, process) in pulls {
        let ended = process.ended();
        assert_eq!(ended.code, Some(0), "{engine} failed, or did not wait for the scan: {}", ended.logged);
    }
}

/// Pushes `team/app:1`, whose only package is the one that `trivy_database.py` knows.
async fn push_alpine(sandbox: &Sandbox, registry: &Distribution<'_>) {
    let image = alpine(sandbox, registry, "amd64", "1.0-r0").await;
    registry.push_manifest("team/app", Some("1"), &image).await;
}

/// Pushes the blobs of an image with this version of the package, and returns its manifest. Version 2 has the fixes.
async fn alpine(sandbox: &Sandbox, registry: &Distribution<'_>, architecture: &str, version: &str) -> Value {
    alpine_in("team/app", sandbox, registry, architecture, version).await
}

async fn alpine_in(
    name: &str,
    sandbox: &Sandbox,
    registry: &Distribution<'_>,
    architecture: &str,
    version: &str,
) -> Value {
    sandbox.write("alpine/etc/alpine-release", "3.20.0\n");
    sandbox.write("alpine/lib/apk/db/installed", &format!("P:demo\nV:{version}\no:demo\n\n"));
    sandbox.run("tar -C alpine -cf layer.tar etc lib");
    let layer = std::fs::read(sandbox.path("layer.tar")).unwrap();
    let config = json!({ "os": "linux", "architecture": architecture, "rootfs": { "type": "layers", "diff_ids": [digest_of(&layer)] } });
    let config = registry.push_blob(name, CONFIG, config.to_string()).await;
    let layer = registry.push_blob(name, "application/vnd.oci.image.layer.v1.tar", layer).await;
    manifest(&config, &[layer])
}

/// The arguments of `check run` under a heading of the guide, for `start_worker`.
fn documented_worker(heading: &str) -> String {
    let commands = page("guides/checks").block_after(heading).commands();
    let (_, arguments) = commands.iter().find_map(|command| command.split_once("check run ")).unwrap();
    arguments.replace("--token-file scanner.token", "--every 5s").replace("&> scanner.log &", "")
}

#[tokio::test(flavor = "multi_thread")]
async fn trivy_gets_its_database_through_the_cache_and_reports_without_blocking() {
    let sandbox = Sandbox::new();
    let registry = Distribution::start(&sandbox);
    push_alpine(&sandbox, &registry).await;

    let script = repository("tests/e2e/trivy_database.py");
    sandbox.run(&format!(
        "python3 {} published CVE-2027-1234; tar -C published/db -czf db.tar.gz trivy.db metadata.json",
        script.display()
    ));
    let name = "aquasecurity/trivy-db";
    let archive = std::fs::read(sandbox.path("db.tar.gz")).unwrap();
    let config = registry.push_blob(name, "application/vnd.aquasec.trivy.config.v1+json", "{}").await;
    let layer = registry.push_blob(name, "application/vnd.aquasec.trivy.db.layer.v1.tar+gzip", archive).await;
    let layer = with(&layer, json!({ "annotations": { "org.opencontainers.image.title": "db.tar.gz" } }));
    registry.push_manifest(name, Some("2"), &manifest(&config, &[layer])).await;

    // Without the guide's exemptions, each of these rules would keep the database from the worker.
    let _roadstead = serve(&sandbox, "scanned");
    sandbox.run(
        "roadstead upstream create ghcr.io http://localhost:5000 --host-only
         roadstead rule create 'require ghcr.io/** passes scanned' --yes
         roadstead rule create 'cooldown ghcr.io/** 3d strict' --yes",
    );
    let databases = page("guides/checks").block_after("### 1. Serve the scanner's database");
    for command in databases.with("images.example.com/all", PREFIX).commands() {
        if let Some((variable, value)) = command.strip_prefix("export ").and_then(|rest| rest.split_once('=')) {
            sandbox.set(variable, value);
        } else {
            sandbox.run(&command);
        }
    }

    let _worker = start_worker(&sandbox, "worker", &documented_worker("### 2. Report"));
    sandbox.until(&pull("team/app:1"));
    sandbox.until("roadstead image who CVE-2027-1234 | grep token:shop");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_finding_of_trivy_blocks_nothing_gives_one_notice_and_names_the_team() {
    let sandbox = Sandbox::new();
    let registry = Distribution::start(&sandbox);
    push_alpine(&sandbox, &registry).await;
    let database = format!("python3 {} trivy", repository("tests/e2e/trivy_database.py").display());
    sandbox.run(&database);

    let _roadstead = serve(&sandbox, "scanned");
    let (address, messages) = start_webhook_receiver().await;
    sandbox.run(&format!("roadstead webhook create chat <<<{address}"));
    let _worker = start_worker(&sandbox, "worker", &documented_worker("### 3. Gate"));
    sandbox.until(&pull("team/app:1"));

    sandbox.run(&format!("{database} CVE-2027-1234"));
    sandbox.until("roadstead image who CVE-2027-1234 | grep token:shop");
    eventually("a message arrives", async || !messages.lock().unwrap().is_empty()).await;
    sandbox.run(&pull("team/app:1"));
    sandbox.until("roadstead webhook list --output json | jq -e '.[0].pending == 0'");
    let messages = messages.lock().unwrap();
    assert_eq!((messages.len(), messages[0]["notices"].as_array().unwrap().len()), (1, 1), "{messages:?}");
    assert!(messages[0]["text"].to_string().contains("CVE-2027-1234 (critical). Used by token:shop."), "{messages:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn trivy_blocks_an_image_whose_only_new_vulnerability_is_in_its_arm64_platform() {
    let sandbox = Sandbox::new();
    let registry = Distribution::start(&sandbox);
    sandbox.run(&format!("python3 {} trivy CVE-2027-1234", repository("tests/e2e/trivy_database.py").display()));
    let publish = async |amd64: &str, arm64: &str| {
        let mut entries = Vec::new();
        for (architecture, version) in [("amd64", amd64), ("arm64", arm64)] {
            let image = alpine(&sandbox, &registry, architecture, version).await;
            let pushed = registry.push_manifest("team/app", None, &image).await;
            entries.push(with(&pushed, json!({ "platform": { "os": "linux", "architecture": architecture } })));
        }
        let pushed = registry.push_manifest("team/app", Some("1"), &index(&entries)).await;
        format!("team/app@{}", digest(&pushed))
    };
    let pull_for =
        |architecture: &str| pull("team/app:1").replace("skopeo", &format!("skopeo --override-arch {architecture}"));

    let _roadstead = serve(&sandbox, "scanned");
    let _worker = start_worker(&sandbox, "worker", &documented_worker("### 3. Gate"));

    // While no client uses arm64, the tag does not wait for it, and its first pull is refused.
    let first = publish("2.0-r0", "1.0-r0").await;
    sandbox.until(&format!("{} | grep {first}", pull_for("amd64")));
    sandbox.until(&format!("({} 2>&1 || true) | grep CVE-2027-1234", pull_for("arm64")));

    let fixed = publish("2.0-r0", "2.0-r0").await;
    sandbox.until(&format!("roadstead image warm team/app:1 && {} | grep {fixed}", pull_for("arm64")));

    // Once it is in use, the tag keeps its image for all platforms.
    publish("2.1-r0", "1.1-r0").await;
    sandbox.output("roadstead image warm team/app:1");
    sandbox.until("roadstead check list | grep 'CVE-2027-1234 (critical) on linux/arm64'");
    for architecture in ["amd64", "arm64"] {
        assert_eq!(sandbox.run(&pull_for(architecture)), fixed);
    }
}

/// Moves the images that were pushed so far to a registry at [`PRIVATE`], which requires the password `secret`.
fn make_private(sandbox: &Sandbox, registry: &Distribution<'_>) -> Process {
    registry.stop();
    sandbox.run("mv registry private");
    registry.resume();

    sandbox.write("htpasswd", "robot:$2b$04$/4Rf/QJJqfIlGdOw0MRMI.z/1CxcPx4b.Uc0FCFcPO4GarNVKRzvK\n");
    let settings = json!({
        "version": "0.1",
        "storage": { "filesystem": { "rootdirectory": sandbox.path("private") } },
        "auth": { "htpasswd": { "realm": "private", "path": sandbox.path("htpasswd") } },
        "http": { "addr": PRIVATE, "secret": "not-a-secret" },
    });
    sandbox.write("private.yml", &settings.to_string());
    let process = sandbox.start("private", "docker-registry serve private.yml");
    sandbox.until(&format!("curl -fsS --user robot:secret http://{PRIVATE}/v2/"));
    process
}

#[tokio::test(flavor = "multi_thread")]
async fn one_cosign_and_one_trivy_check_the_images_of_forty_groups() {
    const GROUPS: usize = 40;
    let sandbox = Sandbox::new();
    sandbox.set("COSIGN_PASSWORD", "");
    sandbox.run("cosign generate-key-pair --output-key-prefix vendor; cosign trusted-root create >root.json");
    sandbox.run(&format!("python3 {} trivy CVE-2027-1234", repository("tests/e2e/trivy_database.py").display()));

    let registry = Distribution::start(&sandbox);
    let publish = async |name: &str, version: &str, is_signed: bool| {
        let image = alpine_in(name, &sandbox, &registry, "amd64", version).await;
        let digest = digest(&registry.push_manifest(name, Some("1"), &image).await).to_owned();
        if is_signed {
            let options = "--yes --key vendor.key --use-signing-config=false --tlog-upload=false";
            sandbox.run(&format!("cosign sign {options} {ADDRESS}/{name}@{digest}"));
        }
        digest
    };
    let mut private = Vec::new();
    for group in 1..=GROUPS {
        private.push(publish(&format!("team{group}/app"), &format!("2.{group}-r0"), true).await);
    }
    publish("team7/unsigned", "3.0-r0", false).await;
    publish("team7/vulnerable", "1.0-r0", true).await;
    let _private = make_private(&sandbox, &registry);
    let public = publish("public/base", "4.0-r0", true).await;

    let _roadstead = sandbox.serve(AS_UPSTREAM);
    sandbox.set("ROADSTEAD_URL", format!("http://{GATEWAY}"));
    sandbox.set("ROADSTEAD_TOKEN", sandbox.read(ADMIN_TOKEN_FILE));
    sandbox.run(
        "echo secret >robot.password
         roadstead token create shop --out shop.token
         for check in signed scanned; do roadstead rule create \"require ** passes $check\" --yes; done",
    );
    for group in 1..=GROUPS {
        sandbox.run(&format!(
            "roadstead group create team{group}
             roadstead upstream create private http://{PRIVATE} --registry team{group} --owns 'team{group}/**' \
               --username robot --password-file robot.password --yes
             roadstead upstream link docker.io --registry team{group} --yes
             roadstead token create ci --group team{group} --out team{group}.token"
        ));
    }
    sandbox.until("(roadstead status || true) | grep -- '--check signed --all-groups'");

    let start = |check: &str, arguments: &str| {
        sandbox.run(&format!("roadstead token create {check} --check {check} --all-groups --out {check}.token"));
        sandbox.start(check, &format!("env ROADSTEAD_TOKEN=$(cat {check}.token) roadstead check run {arguments}"))
    };
    let cosign = "signed -- cosign verify --key vendor.pub --insecure-ignore-tlog --trusted-root root.json {image}";
    let trivy = documented_worker("### 3. Gate").replace("--every 5s", "");
    let workers = [start("signed", cosign), start("scanned", &trivy)];

    let pull_as = |group: usize, name: &str| {
        let login = format!("--tls-verify=false --creds ci:$(cat team{group}.token)");
        format!(
            "skopeo inspect --no-tags {login} --format '{{{{.Digest}}}}' docker://{GATEWAY}/team{group}_all/{name}:1"
        )
    };
    sandbox.until(&pull("public/base:1"));
    for (group, digest) in (1..).zip(&private) {
        sandbox.until(&format!("{} | grep {digest}", pull_as(group, &format!("team{group}/app"))));
        sandbox.until(&format!("{} | grep {public}", pull_as(group, "public/base")));
    }

    for (name, reason) in [("unsigned", "failed the check .default/signed"), ("vulnerable", "CVE-2027-1234")] {
        sandbox.until(&format!("({} 2>&1 || true) | grep '{reason}'", pull_as(7, &format!("team7/{name}"))));
    }
    for log in workers.iter().map(Process::logged_so_far) {
        for digest in private.iter().chain([&public]) {
            assert_eq!(log.matches(&format!("{digest} passed")).count(), 1, "{digest}: {log}");
        }
    }

    let queues = sandbox.run("roadstead check status --all-groups");
    assert!(queues.matches("default/signed").count() == GROUPS && !queues.contains("never"), "{queues}");
    let passes = sandbox.run("roadstead check list --all-groups --worker signed --limit 200");
    assert_eq!(passes.matches("public/base").count(), GROUPS + 1, "{passes}");
    let seen_by_group = sandbox.run("roadstead check list --token-file team8.token");
    assert!(seen_by_group.contains("team8/app") && !seen_by_group.contains("team7"), "{seen_by_group}");
}
