//! Backups in the object store, restores from them, and new metadata on an old store.

use std::process::Command;

use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::time::MINUTE;
use roadstead_proto::time_format;
use roadstead_testkit::documentation::page;
use roadstead_testkit::{POLL_INTERVAL, Process, Roadstead, TIMEOUT, command, files};

use crate::cluster::cluster_fixture::Cluster;
use crate::test_env::{REPOSITORY, TAG, TestEnv};

const OFTEN: [&str; 2] = ["--backup-interval", "1s"];
const ADMIN: &str = "rst_0123456789abcdef0123456789abcdef";

/// Runs a command of the client. Returns whether it succeeded, and both streams.
fn run(env: &TestEnv, server: &Roadstead, token: &str, args: &[&str]) -> (bool, String) {
    let mut command = command(&env.path(""), args);
    command.env("ROADSTEAD_URL", &server.url).env("ROADSTEAD_TOKEN", token);
    ended(command)
}

fn ended(command: Command) -> (bool, String) {
    let ended = Process::spawn(command).ended();
    (ended.code == Some(0), ended.output())
}

async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let held = async {
        while !holds() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(TIMEOUT, held).await.expect(what);
}

/// Pulls the image, creates a token, and waits for a backup with both. Returns the token.
async fn fill(env: &TestEnv, server: &Roadstead, admin: &str) -> String {
    env.pull(server, TAG).await;
    env.until_recorded(server).await;
    let (_, created) = run(env, server, admin, &["token", "create", "runner"]);
    // One backup may have begun before.
    for _ in 0..2 {
        let before = backups_written(server);
        until("a backup is written", || backups_written(server) > before).await;
    }
    secret_in(&created)
}

/// The secret that a `token` command has printed.
fn secret_in(output: &str) -> String {
    output.split_whitespace().find(|word| word.starts_with("rst_")).unwrap().to_owned()
}

/// The data directory of a server that has lost `node/`. Returns a token of it.
async fn with_lost_metadata(env: &TestEnv) -> String {
    let server = Roadstead::start(env.serve(&[&["--upstream", &env.upstream_arg()][..], &OFTEN].concat()));
    let token = fill(env, &server, &env.admin_token()).await;
    server.kill();
    std::fs::remove_dir_all(env.data("node")).unwrap();
    token
}

#[tokio::test(flavor = "multi_thread")]
async fn serve_gets_its_tokens_and_its_cache_back_from_the_store_and_the_key() {
    let env = TestEnv::new().await;
    let token = with_lost_metadata(&env).await;
    for file in files(&env.data("blobs/backups")) {
        assert!(!std::fs::read(&file).unwrap().starts_with(&[0x1f, 0x8b, 8]), "{file:?} is not encrypted");
    }
    env.upstream.stop().await;
    std::fs::create_dir(env.path("roadstead-data")).unwrap();
    std::fs::rename(env.data("blobs"), env.path("roadstead-data/blobs")).unwrap();
    let documented = page("running/backup-and-upgrade").block_after("<!-- commands: serve -->").commands().remove(0);
    let words = documented.split(' ').skip(1).chain(["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"]);
    let restore = || command(&env.path(""), &words.clone().collect::<Vec<_>>());

    assert!(ended(restore()).1.contains("a restore needs the secret key"));
    let mut with_other_key = restore();
    with_other_key.env("ROADSTEAD_SECRET_KEY", "7".repeat(64));
    assert!(ended(with_other_key).1.contains("another secret key"));
    std::fs::rename(env.data("secret-key"), env.path("roadstead-data/secret-key")).unwrap();
    // As an interrupted restore leaves it.
    std::fs::create_dir(env.path("roadstead-data/node")).unwrap();
    for name in ["snapshot.0.part", "log.redb"] {
        env.write(&format!("roadstead-data/node/{name}"), "cut off");
    }
    let server = Roadstead::start(restore());
    env.pull(&server, TAG).await;
    assert!(run(&env, &server, &token, &["registry", "list"]).0);
    server.stop();
    assert!(Roadstead::start(restore()).stop().printed.contains("--restore has no effect"));
    std::fs::remove_file(env.path("roadstead-data/secret-key")).unwrap();
    assert!(ended(restore()).1.contains("its backups cannot be read without it"), "a new key would hide the loss");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_practice_restore_needs_only_the_backups_and_cannot_reach_a_webhook() {
    let env = TestEnv::new().await;
    let address_file = env.write("chat.url", "http://chat.invalid/hook");

    let production = env.start();
    let mut create = command(&env.path(""), &["webhook", "create", "chat"]);
    create.env("ROADSTEAD_URL", &production.url).env("ROADSTEAD_TOKEN", env.admin_token());
    let created = create.stdin(std::fs::File::open(address_file).unwrap()).output().unwrap();
    assert!(created.status.success(), "{created:?}");
    assert!(run(&env, &production, &env.admin_token(), &["backup"]).0);
    production.stop();

    std::fs::create_dir_all(env.path("practice/blobs")).unwrap();
    std::fs::rename(env.data("blobs/backups"), env.path("practice/blobs/backups")).unwrap();
    std::fs::rename(env.data("secret-key"), env.path("practice/secret-key")).unwrap();

    let documented = page("running/backup-and-upgrade").block_after("<!-- commands: practice -->").commands().remove(0);
    let (environment, arguments) = documented.split_once(" roadstead ").unwrap();
    let variables = environment.split(' ').filter_map(|word| word.split_once('='));
    let mut restore = command(&env.path(""), &arguments.split(' ').collect::<Vec<_>>());
    restore.env_remove("NO_PROXY").env_remove("no_proxy").envs(variables.filter(|(name, _)| *name != "PATH"));
    restore.args(["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"]);
    let practice = Roadstead::start(restore);

    let admin = std::fs::read_to_string(env.path("practice/admin-token")).unwrap();
    let (is_delivered, output) = run(&env, &practice, admin.trim(), &["webhook", "test", "chat"]);
    assert!(!is_delivered, "{output}");
    practice.logged("through the proxy 127.0.0.1:1");
    practice.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_backup_is_named_and_a_restore_takes_the_one_before() {
    let env = TestEnv::new().await;
    with_lost_metadata(&env).await;
    let mut parts = files(&env.data("blobs/backups"));
    parts.retain(|part| part.ends_with("0.last"));
    parts.sort();
    let [.., older, newest] = &parts[..] else { panic!("{parts:?}") };
    std::fs::copy(older, newest).unwrap();
    let [older, newest] = [older, newest].map(|part| part.parent().unwrap().file_name().unwrap().to_str().unwrap());
    assert!(ended(env.serve(&["--restore", newest])).1.contains("is damaged: choose an older backup"));
    assert!(ended(env.serve(&["--restore", "2001-01-01T000000Z"])).1.contains(older));
    let logged = Roadstead::start(env.serve(&["--restore"])).stop().logged;
    assert!(logged.contains(&format!("skipping the backup {newest}")), "{logged}");
    assert!(logged.contains(&format!("reading the backup {older}")), "{logged}");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn invented_backups_neither_stop_nor_displace_the_real_ones() {
    let env = TestEnv::new().await;
    let server = Roadstead::start(env.serve(&[&["--upstream", &env.upstream_arg()][..], &OFTEN].concat()));
    let written = || backups_written(&server);
    until("a backup is written", || written() > 0).await;

    for minutes in 20..40 {
        let name = time_format::rfc3339(SystemClock.now().after(minutes * MINUTE)).replace(':', "");
        let folder = env.data("blobs/backups").join(name);
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(folder.join("0.last"), "invented").unwrap();
    }

    // No user may read this file, so it behaves like an object that the store has archived.
    let unreadable = env.data("blobs/backups/2001-01-01T000000Z");
    std::fs::create_dir(&unreadable).unwrap();
    std::os::unix::fs::symlink("/proc/sys/vm/drop_caches", unreadable.join("0.last")).unwrap();

    let before = written();
    until("backups are still written", || written() >= before + 3).await;

    assert!(server.stop().logged.contains("that the secret key cannot decrypt"));
    let real = files(&env.data("blobs/backups")).into_iter().filter(|file| file.metadata().unwrap().len() > 100);
    assert!(real.count() >= 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_metadata_on_an_old_store_is_named_everywhere_until_it_takes_the_store_over() {
    const NAMED: &str = "belongs to another cluster";
    let env = TestEnv::new().await;
    with_lost_metadata(&env).await;
    std::fs::remove_file(env.data("secret-key")).unwrap();

    // The new metadata is created beside another store.
    std::fs::rename(env.data("blobs"), env.path("old-store")).unwrap();
    env.start().stop();
    std::fs::remove_dir_all(env.data("blobs")).unwrap();
    std::fs::rename(env.path("old-store"), env.data("blobs")).unwrap();

    let backups = files(&env.data("blobs/backups"));
    let server = Roadstead::start(env.serve(&[&["--upstream", &env.upstream_arg()][..], &OFTEN].concat()));
    let does = |args: &[&str]| run(&env, &server, &env.admin_token(), args);
    let image = format!("{REPOSITORY}:{TAG}");
    env.pull(&server, TAG).await;
    for args in [&["doctor"][..], &["image", "warm", &image]] {
        let (has_succeeded, said) = does(args);
        assert!(
            !has_succeeded && said.contains(NAMED) && said.contains("--restore") && said.contains("take-over"),
            "{said}"
        );
    }
    until("`why` names the cause", || does(&["why", &image]).1.contains(NAMED)).await;
    assert!(env.metrics(&server).await.contains("roadstead_store_other_owner 1"));
    assert_eq!(files(&env.data("blobs/backups")), backups);

    assert!(does(&["cache", "take-over", "--yes"]).0);
    assert!(does(&["image", "warm", &image]).0);
    assert!(!does(&["doctor"]).1.contains(NAMED));
    assert!(server.stop().printed.contains(NAMED), "the start has said it");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_has_lost_all_nodes_is_restored_by_the_file_of_a_gateway() {
    let cluster = Cluster::new().await;
    let env = &cluster.env;
    let node = cluster.create();
    let mut gateway = cluster.gateway("gw-a", &[&node]);
    gateway.args(OFTEN).env("ROADSTEAD_ADMIN_TOKEN", ADMIN);
    let gateway = Roadstead::start(gateway);
    let token = fill(env, &gateway, ADMIN).await;
    let address = node.address.clone();
    gateway.kill();
    node.process.kill();
    env.upstream.stop().await;
    std::fs::remove_dir_all(env.path("node-1")).unwrap();

    let empty = cluster.create();
    let (has_started, said) = ended(cluster.gateway("gw-a", &[&empty]));
    assert!(!has_started && said.contains("roadstead cluster restore"), "{said}");
    empty.process.kill();
    std::fs::remove_dir_all(env.path("node-1")).unwrap();

    env.write("key", roadstead_testkit::cluster::SECRET_KEY);
    env.write("gateway.toml", "[cluster]\nshared_directory = 'blobs'\nsecret_key_file = 'key'");
    let documented =
        page("running/backup-and-upgrade").block_after("<!-- commands: cluster -->").with("127.0.0.1:7000", &address);
    let documented = documented.commands().remove(0);
    let restore = || command(&env.path(""), &documented.split(' ').skip(1).collect::<Vec<_>>());
    let (has_succeeded, said) = ended(restore());
    assert!(has_succeeded, "{said}");
    assert_eq!([ended(restore()).0, restore().arg("--if-empty").output().unwrap().status.success()], [false, true]);

    let node = cluster.start_node_at(1, &address);
    let gateway = Roadstead::start(cluster.gateway("gw-b", &[&node]));
    env.pull(&gateway, TAG).await;
    assert!(run(env, &gateway, &token, &["registry", "list"]).0);
    gateway.stop();
    node.process.stop();
}

fn backups_written(server: &Roadstead) -> usize {
    server.logged_so_far().matches("wrote a backup").count()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_recall_of_an_incident_survives_a_restore() {
    let env = TestEnv::new().await;
    let server = Roadstead::start(env.serve(&["--upstream", &env.upstream_arg()]));
    let digests = ["1", "2"].map(|digit| format!("sha256:{}", digit.repeat(64)));
    for (earlier, digest) in digests.iter().enumerate() {
        let (_, output) = run(&env, &server, &env.admin_token(), &["image", "recall", digest, "--reason", "bad"]);
        until(&output, || server.logged_so_far().matches("Z-recall").count() > earlier).await;
    }
    server.kill();
    std::fs::remove_dir_all(env.data("node")).unwrap();

    let server = Roadstead::start(env.serve(&["--restore"]));
    for digest in &digests {
        let (_, output) = run(&env, &server, &env.admin_token(), &["image", "who", digest]);
        assert!(output.contains("was recalled"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_revive_a_rotated_or_revoked_secret() {
    let env = TestEnv::new().await;
    let server = Roadstead::start(env.serve(&[]));
    let as_admin = |args: &[&str]| {
        let (has_succeeded, output) = run(&env, &server, &env.admin_token(), args);
        assert!(has_succeeded, "{output}");
        output
    };
    let revocation_backups = || server.logged_so_far().matches("Z-revocation").count();

    let leaked = secret_in(&as_admin(&["token", "create", "runner"]));
    let revoked = secret_in(&as_admin(&["token", "create", "laptop"]));
    as_admin(&["backup"]);

    let replacement = secret_in(&as_admin(&["token", "rotate", "runner", "--overlap", "0s"]));
    until("the rotation is backed up", || revocation_backups() >= 1).await;
    as_admin(&["token", "revoke", "laptop"]);
    until("the revocation is backed up", || revocation_backups() >= 2).await;
    server.kill();
    std::fs::remove_dir_all(env.data("node")).unwrap();

    let restored = Roadstead::start(env.serve(&["--restore"]));
    let is_accepted =
        [leaked, revoked, replacement].map(|secret| run(&env, &restored, &secret, &["registry", "list"]).0);
    assert_eq!(is_accepted, [false, false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_a_rule_that_was_added_after_a_series_of_revocations() {
    let env = TestEnv::new().await;
    let server = Roadstead::start(env.serve(&[]));
    let as_admin = |args: &[&str]| {
        let (has_succeeded, output) = run(&env, &server, &env.admin_token(), args);
        assert!(has_succeeded, "{output}");
    };
    let revocation_backups = || server.logged_so_far().matches("Z-revocation").count();

    for round in 1..=6 {
        as_admin(&["token", "create", "job"]);
        as_admin(&["token", "revoke", "job"]);
        until("the revocation is backed up", || revocation_backups() >= round).await;
    }
    as_admin(&["rule", "add", "deny **/backdoor", "--yes"]);
    until("the rule is backed up", || revocation_backups() >= 7).await;
    server.kill();
    std::fs::remove_dir_all(env.data("node")).unwrap();

    let restored = Roadstead::start(env.serve(&["--restore"]));
    let (_, rules) = run(&env, &restored, &env.admin_token(), &["rule", "list"]);
    assert!(rules.contains("**/backdoor"), "{rules}");
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_backups_displace_only_each_other() {
    let env = TestEnv::new().await;
    let server = Roadstead::start(env.serve(&OFTEN));
    until("scheduled backups are written", || backups_written(&server) >= 2).await;
    server.stop();
    let mut scheduled = files(&env.data("blobs/backups"));
    scheduled.retain(|part| part.ends_with("0.last"));

    let server = Roadstead::start(env.serve(&["--backup-interval", "0s"]));
    for _ in 0..8 {
        assert!(run(&env, &server, &env.admin_token(), &["backup"]).0);
    }

    let mut kept = files(&env.data("blobs/backups"));
    kept.retain(|part| part.ends_with("0.last"));
    assert!(scheduled.iter().all(|part| kept.contains(part)), "{kept:?}");
    assert_eq!(kept.len(), scheduled.len() + 6, "{kept:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_lost_its_metadata_starts_after_a_restore() {
    let env = TestEnv::new().await;
    let token = with_lost_metadata(&env).await;

    // A service manager tries more than once.
    for _ in 0..2 {
        let (has_started, output) = ended(env.serve(&[]));
        assert!(!has_started && output.contains("--restore") && output.contains("To start afresh"), "{output}");
    }

    let restored = Roadstead::start(env.serve(&["--restore"]));
    assert!(run(&env, &restored, &token, &["registry", "list"]).0);
}

/// Runs a start that must be refused. Returns the code for `--start-afresh` that the error names.
fn afresh_code(start: Command) -> String {
    let (has_started, output) = ended(start);
    assert!(!has_started && output.contains("another cluster has used"), "{output}");
    let (_, rest) = output.split_once("--start-afresh ").unwrap();
    rest.split(',').next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_lost_its_key_too_refuses_to_start_and_leaves_nothing_in_the_way_of_a_restore() {
    let env = TestEnv::new().await;
    let token = with_lost_metadata(&env).await;
    std::fs::rename(env.data("secret-key"), env.path("saved-key")).unwrap();

    // The owner and the backups each show that the store was used.
    for kept in ["blobs/backups", "blobs/roadstead-owner"] {
        std::fs::rename(env.data(kept), env.path("moved")).unwrap();
        afresh_code(env.serve(&[]));
        std::fs::rename(env.path("moved"), env.data(kept)).unwrap();
    }
    assert!(!env.data("secret-key").exists() && !env.data("node").exists());

    std::fs::rename(env.path("saved-key"), env.data("secret-key")).unwrap();
    let restored = Roadstead::start(env.serve(&["--restore"]));
    assert!(run(&env, &restored, &token, &["registry", "list"]).0);
}

#[tokio::test(flavor = "multi_thread")]
async fn starting_afresh_takes_the_store_over_and_a_forgotten_option_hides_no_later_loss() {
    let env = TestEnv::new().await;
    let token = with_lost_metadata(&env).await;
    let code = afresh_code(env.serve(&[]));
    let documented = page("running/backup-and-upgrade").block_after("<!-- commands: afresh -->");
    let documented = documented.with("3f9a1c2b", &code).commands().remove(0);
    let options: Vec<&str> = documented.split(' ').skip(2).collect();
    let afresh = || env.serve(&[&options[..], &["--upstream", &env.upstream_arg()]].concat());

    let fresh = Roadstead::start(afresh());
    assert!(!run(&env, &fresh, &token, &["registry", "list"]).0);
    let (is_stored, output) = run(&env, &fresh, &env.admin_token(), &["image", "warm", "library/demo:1"]);
    assert!(is_stored, "{output}");
    fresh.stop();
    assert!(Roadstead::start(afresh()).stop().printed.contains("--start-afresh has no effect"));

    std::fs::remove_dir_all(env.data("node")).unwrap();
    assert_ne!(afresh_code(afresh()), code);
}

#[tokio::test(flavor = "multi_thread")]
async fn gateways_of_an_empty_cluster_start_beside_a_used_store_only_afresh() {
    let cluster = Cluster::new().await;
    let node = cluster.create();
    Roadstead::start(cluster.gateway("gw-a", &[&node])).stop();
    node.process.kill();
    std::fs::remove_dir_all(cluster.env.path("node-1")).unwrap();

    let empty = cluster.create();
    let code = afresh_code(cluster.gateway("gw-a", &[&empty]));
    let gateways = ["gw-a", "gw-b"].map(|name| {
        let mut gateway = cluster.gateway(name, &[&empty]);
        gateway.env("ROADSTEAD_START_AFRESH", &code).env("ROADSTEAD_ADMIN_TOKEN", ADMIN);
        Roadstead::spawn(gateway)
    });

    for gateway in gateways.map(Roadstead::until_it_serves) {
        let is_stored = || run(&cluster.env, &gateway, ADMIN, &["image", "warm", "library/demo:1"]).0;
        until("the gateway stores an image", is_stored).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_start_does_not_hide_the_loss_of_the_metadata() {
    let env = TestEnv::new().await;
    with_lost_metadata(&env).await;

    std::fs::rename(env.data("blobs"), env.path("right-store")).unwrap();
    std::fs::create_dir(env.data("blobs")).unwrap();
    std::fs::write(env.data("blobs/roadstead-store"), "not a store").unwrap();
    assert!(!ended(env.serve(&[])).0);

    std::fs::remove_dir_all(env.data("blobs")).unwrap();
    std::fs::rename(env.path("right-store"), env.data("blobs")).unwrap();
    let (has_started, output) = ended(env.serve(&[]));
    assert!(!has_started && output.contains("node and start again with --restore"), "{output}");
}
