//! No server starts with another secret key, until the stored secrets are discarded.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::TcpListener;
use std::process::Command;

use reqwest::Method;
use roadstead_synthetic::registry::{Auth, Config, Credentials, TokenAuth};
use roadstead_testkit::cluster::ADMIN_TOKEN;
use roadstead_testkit::documentation::{is_printed, page};
use roadstead_testkit::{Process, Roadstead, command, eventually, refused, run};

use super::{PASSWORD, USER};
use crate::cluster::cluster_fixture::Cluster;
use crate::test_env::{REPOSITORY, TAG, TestEnv};

const DISCARD: &str = "roadstead cluster discard-secrets";

/// An upstream that serves anonymous clients too, so that a pull without the password would succeed.
async fn open_upstream() -> TestEnv {
    let credentials = Some(Credentials::new(USER, PASSWORD));
    let auth = TokenAuth { credentials, anonymous: true, ..TokenAuth::default() };
    let env = TestEnv::with(Config { auth: Auth::Token(auth), ..Config::default() }).await;
    env.upstream.push(REPOSITORY, "uncached", &env.image);
    env.write("password", PASSWORD);
    env
}

fn client(env: &TestEnv, server: &Roadstead, line: &str) -> Command {
    let mut command = command(&env.path(""), &line.split(' ').collect::<Vec<_>>());
    command.env("ROADSTEAD_URL", &server.url).env("ROADSTEAD_TOKEN", ADMIN_TOKEN);
    command
}

fn serve(env: &TestEnv) -> Command {
    let mut command = env.serve(&["--upstream", &env.upstream_arg(), "--anonymous-pull", "true"]);
    command.env("ROADSTEAD_ADMIN_TOKEN", ADMIN_TOKEN);
    command
}

fn with_new_key(mut command: Command) -> Command {
    command.env("ROADSTEAD_SECRET_KEY", "77".repeat(32));
    command
}

/// Creates the webhook `chat`, and returns its receiver.
fn create_webhook(env: &TestEnv, server: &Roadstead) -> TcpListener {
    let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
    receiver.set_nonblocking(true).unwrap();
    let address = env.write("address", &format!("http://{}/hook", receiver.local_addr().unwrap()));
    run(client(env, server, "webhook create chat --team shop --moves --yes").stdin(File::open(address).unwrap()));
    receiver
}

/// Signs in as a container client does, which needs a signing key.
async fn signs_in(env: &TestEnv, server: &Roadstead, token: &str) -> bool {
    let request = env.client.get(format!("{}/jwt/auth", server.url)).basic_auth("user", Some(token));
    request.send().await.unwrap().status() == 200
}

/// What a server had before its key was lost.
struct StateBeforeLoss {
    token: String,
    rules: String,
    receiver: TcpListener,
}

async fn fill(env: &TestEnv, server: &Roadstead) -> StateBeforeLoss {
    run(&mut client(env, server, &format!("upstream update 1 --username {USER} --password-file password --yes")));
    let receiver = create_webhook(env, server);
    run(client(env, server, "rule create --yes").arg("deny **/library/banned"));
    let rules = run(&mut client(env, server, "rule list"));
    let created = run(&mut client(env, server, "token create runner"));
    let token = created.split_whitespace().find(|word| word.starts_with("rst_")).unwrap().to_owned();

    assert!(signs_in(env, server, &token).await);
    env.pull(server, TAG).await;
    env.until_recorded(server).await;
    StateBeforeLoss { token, rules, receiver }
}

/// Checks what has survived and what fails, and then runs the commands that `listed` names.
async fn check_and_set_again(env: &TestEnv, server: &Roadstead, before: StateBeforeLoss, listed: &str) {
    let uncached = async || env.request(Method::GET, server, "manifests/uncached").send().await.unwrap().status();
    env.pull(server, TAG).await;
    assert!(signs_in(env, server, &before.token).await);
    assert_eq!(run(&mut client(env, server, "rule list")), before.rules);
    assert!(run(&mut client(env, server, "key reseal")).contains("; 0 remain"));
    run(&mut client(env, server, "backup"));

    assert_eq!(uncached().await, 502, "the upstream has not become anonymous");
    assert_eq!(server.metric("roadstead_upstream_credentials_refused").await, 1.0);
    let status = || Process::spawn(client(env, server, "status --output json")).ended().output();
    eventually("the password needs attention", async || status().contains("--password-file")).await;
    let said = status();
    assert!(said.contains("has no usable password") && !said.contains("first rejection"), "{said}");

    let tested = Process::spawn(client(env, server, "webhook test chat")).ended();
    assert!(tested.code == Some(1) && tested.output().contains("was discarded"), "{}", tested.output());
    assert_eq!(before.receiver.accept().unwrap_err().kind(), ErrorKind::WouldBlock);

    let commands: Vec<_> = listed.lines().filter_map(|line| line.strip_prefix("    roadstead ")).collect();
    let [set_password, set_webhook] = commands[..] else { panic!("{listed}") };
    run(&mut client(env, server, &set_password.replace("FILE", "password")));
    let address = File::open(env.path("address")).unwrap();
    run(client(env, server, set_webhook.trim_end_matches(" < FILE")).stdin(address));

    assert_eq!(uncached().await, 200);
    assert_eq!(server.metric("roadstead_upstream_credentials_refused").await, 0.0);
    assert!(run(&mut client(env, server, "webhook list")).contains("shop"));
    let _test = Process::spawn(client(env, server, "webhook test chat"));
    eventually("the webhook is called", async || before.receiver.accept().is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_secret_prevents_a_start_with_another_key() {
    let env = open_upstream().await;
    let error_with_new_key = || {
        let (code, error) = refused(with_new_key(serve(&env)));
        assert!(code == Some(1) && error.contains(&format!("{DISCARD} --data-dir ")), "{error}");
        error
    };

    let server = Roadstead::start(serve(&env));
    assert!(signs_in(&env, &server, ADMIN_TOKEN).await);
    server.stop();
    assert!(error_with_new_key().contains("the stored key that signs tokens cannot be decrypted"));

    let server = Roadstead::start(serve(&env));
    create_webhook(&env, &server);
    server.stop();
    assert!(error_with_new_key().contains("webhook `chat` cannot be decrypted"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_has_lost_its_key_keeps_everything_but_its_secrets() {
    let env = open_upstream().await;
    let server = Roadstead::start(serve(&env));
    let before = fill(&env, &server).await;

    let documented = page("running/backup-and-upgrade").block_after("<!-- commands: discard-secrets -->");
    let line = documented.commands().remove(0).replace("roadstead-data", "data");
    let discard = |line: &str| command(&env.path(""), &line.split(' ').skip(1).collect::<Vec<_>>());
    assert!(refused(discard(&line)).1.contains("is in use by another roadstead process"));
    assert!(refused(discard(&line.replace(" data", " typo"))).1.contains("has no metadata"));
    server.stop();
    fs::remove_file(env.data("secret-key")).unwrap();

    let (_, unconfirmed) = refused(discard(&line.replace(" --yes", "")));
    assert!(unconfirmed.contains("nothing was changed") && unconfirmed.contains("`chat`"), "{unconfirmed}");
    assert!(refused(serve(&env)).1.contains(DISCARD));

    let listed = run(&mut discard(&line));
    for shown in documented.0.lines().skip(1) {
        assert!(is_printed(shown, &listed), "{shown} is not in:\n{listed}");
    }
    assert_eq!(run(&mut discard(&line)), listed, "the command can be repeated");

    let server = Roadstead::start(serve(&env));
    check_and_set_again(&env, &server, before, &listed).await;
    server.stop();
    assert!(refused(with_new_key(serve(&env))).1.contains(DISCARD), "the new key is checked like the old one");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_has_lost_its_key_recovers_without_a_gateway() {
    let cluster = Cluster::around(open_upstream().await);
    let env = &cluster.env;
    let leader = cluster.create();
    let learner = cluster.start_node(2);
    cluster.ask(&leader, &["add", "--id", "2", "--address", &learner.address, "--learner"]);
    let gateway = || {
        let mut command = cluster.gateway("gw-a", &[&leader]);
        command.env("ROADSTEAD_ADMIN_TOKEN", ADMIN_TOKEN);
        command
    };

    let old = Roadstead::start(gateway());
    let before = fill(env, &old).await;
    old.stop();

    assert!(refused(cluster.command(&learner.address, &["discard-secrets"])).1.contains("nothing was changed"));
    assert!(refused(with_new_key(gateway())).1.contains(&format!("{DISCARD} --node")));

    let listed = cluster.ask(&learner, &["discard-secrets", "--yes"]);
    let new = Roadstead::start(with_new_key(gateway()));
    check_and_set_again(env, &new, before, &listed).await;
    new.stop();
}
