//! Records the fixture of a release, for `cargo xtask freeze`. A real server writes it, except for the rows that exist
//! only for moments, and for an automatic upstream, which needs a public host.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use roadstead_node::testing::fill::table_sizes;
use roadstead_node::{Components, Config, Node};
use roadstead_proto::cache::entry::{EntryRef, ObjectKey};
use roadstead_proto::cache::lease::{AcquireRequest, GatewayId, LeaseKey};
use roadstead_proto::cache::object::SizedObject;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::configuration::registry::{RegionId, RegistryId};
use roadstead_proto::configuration::upstream::{AutomaticHost, AutomaticLimits};
use roadstead_proto::epoch::FencingToken;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::command::Command as Change;
use roadstead_proto::metadata::fleet::Registration;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{Leases as _, MetaStore as _};
use roadstead_proto::time::DAY;
use roadstead_state::table::TableId;
use roadstead_synthetic::content::Content;
use roadstead_synthetic::image::{Blob, Image};
use roadstead_synthetic::index::{Bundle, Index};
use roadstead_testkit::{Process, Roadstead, eventually, files, repository, run};
use serde_json::json;

use super::{Console, RUNNER_TOKEN};
use crate::test_env::{REPOSITORY, TAG, TestEnv};

/// Large enough to have a file of checksums, and small in the archive.
pub(super) fn large_layer() -> Blob {
    Blob::new("application/vnd.oci.image.layer.v1.tar", Content::literal(vec![0; 5 << 20]))
}

/// An environment whose image keeps the archive small.
pub(super) async fn small_env() -> TestEnv {
    let mut env = TestEnv::new().await;
    env.image = Image::builder(1).layers(&[1000]).build();
    env.upstream.push(REPOSITORY, TAG, &env.image);
    env
}

pub(super) fn recalled() -> Image {
    Image::builder(2).layers(&[100]).build()
}

pub(super) fn index() -> Index {
    Index::of_platforms(3, &[("linux", "amd64"), ("linux", "arm64")], &[100])
}

pub(super) async fn openapi(Console { env, roadstead }: &Console) -> String {
    env.client.get(format!("{}/api/openapi.json", roadstead.url)).send().await.unwrap().text().await.unwrap()
}

fn type_lines(console: &Console, lines: &str) {
    for line in lines.lines() {
        // `~` stands for a space within an argument.
        let words: Vec<_> = line.split_whitespace().map(|word| word.replace('~', " ")).collect();
        console.does(&words.iter().map(String::as_str).collect::<Vec<_>>());
    }
}

async fn configure(console: &Console) {
    let Console { env, roadstead } = console;
    env.write("password", "secret");

    type_lines(
        console,
        "upstream update local --name old --ttl 0s --stands-for old.example
         group create team
         token create leaked
         token revoke leaked
         token create auditor --role auditor --expires-in never --out auditor.token --yes
         registry update team --prefix team-ci
         upstream add private http://127.0.0.1:1 --registry team --username robot --password-file password --no-test --owns team/**
         team create shop shop/** token:runner
         sign-in add gitlab-job project=shop/** --issuer https://gitlab.example
         sign-in add github repository=octo-org/* --audience roadstead
         cache cleanup-policy update --group team --unused-for 30d
         rule add require~old.example/checked~passes~scanned
         rule add cooldown~old.example/app~3d
         rule add deny~old.example/denied --reason old
         token create team-runner --group team --expires-in never --out team.token --yes
         upstream add mirror.example http://127.0.0.1:1/v2/mirror --registry team --stands-for old.example --no-test --yes
         upstream add removed https://removed.example --no-test
         upstream delete removed --yes",
    );
    let url = env.upstream.url();
    let options = "--stands-for later.example --host-only false --fall-through true --no-test --yes";
    type_lines(console, &format!("upstream add later {url}/v2/later {options}"));

    let added =
        super::super::console::run_with_input(console.command(&["webhook", "add", "chat"]), "http://127.0.0.1:1/hook");
    assert_eq!(added.code, Some(0), "{added:?}");

    let token =
        json!({ "name": "runner", "group_id": 1, "role": "reader", "token": RUNNER_TOKEN, "never_expires": true });
    let request = env.client.post(format!("{}/api/v1/tokens", roadstead.url)).bearer_auth(env.admin_token());
    let created = request.header("content-type", "application/json").body(token.to_string()).send().await;
    assert_eq!(created.unwrap().status(), 201);
    console.does(&["registry", "list", "--token-file", &env.write("runner.token", RUNNER_TOKEN)]);
}

/// Requests a manifest of the registry `all` with the runner's token.
async fn get_as_runner(Console { env, roadstead }: &Console, repository: &str, reference: &str) -> reqwest::Response {
    let url = format!("{}/v2/all/{repository}/manifests/{reference}", roadstead.url);
    env.client.get(url).bearer_auth(RUNNER_TOKEN).send().await.unwrap()
}

/// Publishes the small image in a repository, and pulls its manifest.
async fn push_and_pull(console: &Console, repository: &str) {
    console.env.upstream.push(repository, TAG, &console.env.image);
    assert_eq!(get_as_runner(console, repository, TAG).await.status(), 200);
}

/// Lets the name `moved` come from the upstream `later` first, and then from `old`.
async fn move_a_name(console: &Console) {
    let upstream = &console.env.upstream;
    let first = Image::builder(4).layers(&[100]).build();
    upstream.push("later/moved", TAG, &first);
    assert_eq!(get_as_runner(console, "moved", TAG).await.status(), 200);

    upstream.push("moved", TAG, &console.env.image);
    let has_moved = async || {
        get_as_runner(console, "moved", TAG).await.headers()["docker-content-digest"] == console.env.image.digest()
    };
    eventually("the earlier upstream takes the name over", has_moved).await;
}

async fn pull(console: &Console) {
    let Console { env, roadstead } = console;
    env.upstream.push(REPOSITORY, "recalled", Bundle::from(&recalled()).with_blob(large_layer()));
    let index = index();
    for repository in ["app", "checked", "deleted"] {
        env.upstream.push(repository, TAG, &index);
    }
    env.pull(roadstead, TAG).await;
    for path in ["manifests/recalled", "manifests/missing", &format!("blobs/{}", large_layer().digest())] {
        env.get(roadstead, path).await.bytes().await.unwrap();
    }

    let created = console.json(&[
        "token",
        "create",
        "worker",
        "--check",
        "scanned",
        "--all-groups",
        "--expires-in",
        "never",
        "--yes",
    ]);
    let sarif = r#"{"version": "2.1.0", "runs": [{"results": [{"ruleId": "CVE-2027-1"}]}]}"#;
    let mut worker = console.command(&["check", "run", "scanned", "--findings", "sarif", "--"]);
    worker
        .args(["/bin/sh", "-c", "echo \"$0\"", sarif, "{image}"])
        .env("ROADSTEAD_TOKEN", created["token"].as_str().unwrap());
    let _worker = Process::spawn(worker);
    console.types(&["image", "warm", "checked:1"]);
    // One result is that of the index, and the other that of its platform.
    console.until(|| console.does(&["check", "list"]).matches("passed").count() >= 2).await;
    for reference in [TAG, index.images()[0].digest()] {
        assert_eq!(get_as_runner(console, "checked", reference).await.status(), 200);
    }
    assert_eq!(get_as_runner(console, "old.example/denied", TAG).await.status(), 403);
    type_lines(
        console,
        &format!(
            "token create team-worker --group team --check scanned
             token revoke team-worker
             image warm app:1 deleted:1
             cache warm-up update --every 24h app:1
             image delete deleted:1
             image pin app:1 {} --reason broken
             image recall old.example/{REPOSITORY}@{} --reason poisoned",
            index.digest(),
            recalled().digest()
        ),
    );
    env.until_recorded(roadstead).await;
    console.until(|| console.json(&["webhook", "list"])[0]["pending"].as_u64() > Some(0)).await;
}

/// Adds the rows of a lost gateway, a running download, an object that waits for its deletion, a sign-out, a rejected
/// password, a sweep and an automatic upstream.
async fn add_other_rows(env: &TestEnv) {
    let node = Node::start(Config::alone(env.data("node")), Components::default()).await.unwrap();
    node.ready().await.unwrap();
    let (meta, region, now) = (node.meta(), RegionId::default_region(), SystemClock.now());
    let open = async |name: &str| {
        let (gateway, address, version) =
            (GatewayId(name.to_owned()), "127.0.0.1:1".to_owned(), env!("CARGO_PKG_VERSION").to_owned());
        meta.open_session(&Registration { gateway, region: region.clone(), address, version }).await.unwrap()
    };
    let upstreams = meta.configuration(Consistency::Linearizable).await.unwrap().upstreams;
    let (upstream, private) = (&upstreams[0], &upstreams[1]);
    let reference = Reference::Tag(TAG.parse().unwrap());
    let entry = EntryRef { upstream: upstream.id, repository: "downloading".parse().unwrap(), reference };
    let object = ObjectKey { digest: Digest::sha256(b"unknown"), token: FencingToken(1) };
    let settings =
        AutomaticHost::new(&"automatic.example".parse().unwrap()).unwrap().settings("token:runner".to_owned());
    for command in [
        Change::CreateAutomaticUpstream { registry: RegistryId(1), settings, limits: AutomaticLimits::DEFAULT },
        Change::ExpireSessions(vec![open("lost").await]),
        Change::Acquire(AcquireRequest {
            session: open("downloading").await,
            key: LeaseKey::Manifest(entry.clone()),
            entry,
            upstream_epoch: upstream.epoch,
            region: region.clone(),
            unreadable: None,
        }),
        Change::RetireObjects { region: region.clone(), objects: vec![SizedObject { object, size: 1 }] },
        Change::SignOut { owner: "token:2".to_owned(), ends_at: now.after(DAY) },
        // The tests do not pull from this upstream, whose stored tags are refused a day later.
        Change::SetRejection { upstream: private.id, repository: None, is_rejected: true },
        Change::Sweep(now),
    ] {
        meta.propose(command).await.unwrap();
    }
    drop(meta);
    node.shutdown().await.unwrap();
}

/// Starts a server whose clock is two days behind, because the audit log gets an index only for a finished period.
fn start_in_the_past(env: &TestEnv) -> Roadstead {
    let library = run(Command::new("sh").args(["-c", "ls /usr/lib/*/faketime/libfaketimeMT.so.1"]));
    let mut serve = env.serve(&["--upstream", &env.upstream_arg()]);
    serve.env("LD_PRELOAD", library.trim()).env("FAKETIME", "-2d");
    serve.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("NO_FAKE_STAT", "1");
    Roadstead::start(serve)
}

/// Restores the server from a new backup, which leaves a gap in its records.
fn restored(console: Console) -> Console {
    console.does(&["backup"]);
    let Console { env, roadstead } = console;
    roadstead.stop();
    fs::remove_dir_all(env.data("node")).unwrap();
    Console { roadstead: Roadstead::start(env.serve(&["--restore"])), env }
}

/// Kills the server after a pull whose record is only on its disk.
async fn crash(console: Console) -> TestEnv {
    push_and_pull(&console, "spooled").await;
    let Console { env, roadstead } = console;
    let is_spooled =
        async || files(&env.data("audit")).iter().flat_map(fs::read_to_string).any(|text| text.contains("spooled"));
    eventually("the pull is in the audit log", is_spooled).await;
    roadstead.kill();
    env
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run once for a release, by `cargo xtask freeze`"]
async fn record_the_fixture_of_this_release() {
    let release = concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"));
    let archive = repository(&format!("tests/formats/{release}.tar.gz"));
    assert!(!archive.exists(), "release {release} is frozen");
    let env = small_env().await;
    let console = Console { roadstead: start_in_the_past(&env), env };
    configure(&console).await;
    push_and_pull(&console, "indexed").await;
    console.env.until_recorded(&console.roadstead).await;

    let console = restored(console);
    move_a_name(&console).await;
    pull(&console).await;
    let is_last_part = |file: &PathBuf| file.extension() == Some("directory".as_ref());
    console.until(|| files(&console.env.data("blobs/audit-index")).iter().any(is_last_part)).await;
    console.env.write("exported.toml", &console.does(&["export"]));
    console.env.write("openapi.json", &openapi(&console).await);

    let Console { env, roadstead } = console;
    roadstead.stop();
    add_other_rows(&env).await;
    // One backup is enough, and they do not compress.
    fs::remove_dir_all(env.data("blobs/backups")).unwrap();
    let console = Console { roadstead: env.start(), env };
    console.does(&["backup"]);
    let env = crash(console).await;
    add_other_rows(&env).await;

    let sizes = table_sizes(&env.data("node")).unwrap();
    let empty: Vec<_> = TableId::ALL.into_iter().filter(|table| !sizes.contains_key(table)).collect();
    // A cursor exists only between two steps of an eviction.
    assert_eq!(empty, [TableId::ProtectionCursors], "the fixture needs a row in each other table");
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "--numeric-owner", "-czf"]).arg(archive);
    run(tar.args(["data", "auditor.token", "team.token", "exported.toml", "openapi.json"]).current_dir(env.path("")));
}
