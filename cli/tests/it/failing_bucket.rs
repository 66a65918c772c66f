//! Starts and `--check-storage` with a bucket that fails. The end-to-end tests cover its recovery, with a real S3 server.

use std::process::Command;
use std::sync::Arc;

use axum::Router;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use roadstead_testkit::cluster::NodeProcess;
use roadstead_testkit::{Process, Roadstead};
use tokio::net::TcpListener;

use crate::cluster::cluster_fixture::Cluster;
use crate::test_env::{TAG, TO_LOOPBACK, TestEnv};

/// The status and the error code of an S3 server's response, and the advice that Roadstead gives for them.
const REFUSALS: [(u16, &str, &str); 4] = [
    (403, "AccessDenied", "the credentials lack a permission"),
    (403, "SignatureDoesNotMatch", "the store refuses the signature"),
    (404, "NoSuchBucket", "create it, or correct its name"),
    (400, "AuthorizationHeaderMalformed", "correct the region"),
];

/// An S3 server that answers every request with the same error.
struct RefusingBucket {
    endpoint: String,
    methods: Arc<Mutex<Vec<Method>>>,
}

impl RefusingBucket {
    async fn start(status: u16, code: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let bucket = Self { endpoint: format!("http://{}", listener.local_addr().unwrap()), methods: Arc::default() };

        let methods = Arc::clone(&bucket.methods);
        let router = Router::new().fallback(move |method: Method| {
            methods.lock().push(method);
            let body = format!("<Error><Code>{code}</Code></Error>");
            std::future::ready((StatusCode::from_u16(status).unwrap(), body))
        });
        tokio::spawn(async { axum::serve(listener, router).await });
        bucket
    }
}

fn with_bucket(mut command: Command, endpoint: &str) -> Command {
    command.args(["--storage-s3-bucket", "images", "--storage-s3-endpoint", endpoint, "--storage-s3-allow-http"]);
    command.env("AWS_ACCESS_KEY_ID", "id").env("AWS_SECRET_ACCESS_KEY", "key");
    command
}

#[track_caller]
fn assert_fails(command: Command, advice: &str) {
    let ended = Process::spawn(command).ended();
    assert!(ended.code == Some(1) && ended.logged.contains(advice), "{}", ended.output());
}

async fn assert_serves_without_its_bucket(env: &TestEnv, command: Command, cause: &str) {
    let server = Roadstead::start(command);
    env.pull(&server, TAG).await;

    let readiness = env.client.get(format!("{}/readyz", server.url)).send().await.unwrap();
    assert_eq!(readiness.status(), 200);
    assert!(readiness.text().await.unwrap().contains("the object store is not usable"));
    assert!(server.logged("the object store is failing").contains(cause), "{}", server.logged_so_far());
    server.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusing_bucket_stops_a_new_server_and_a_rollout_but_not_a_server_with_metadata() {
    let (new, existing) = (TestEnv::new().await, TestEnv::new().await);
    existing.start().stop();

    for (status, code, advice) in REFUSALS {
        let bucket = RefusingBucket::start(status, code).await;
        assert_fails(with_bucket(new.serve(&[]), &bucket.endpoint), advice);
        assert!(!new.data("node").exists() && !new.data("secret-key").exists());

        assert_serves_without_its_bucket(&existing, with_bucket(existing.serve(&[]), &bucket.endpoint), advice).await;
        assert_fails(with_bucket(existing.serve(&["--check-storage"]), &bucket.endpoint), advice);

        // After a 404, the bucket looks like one without an owner.
        let methods = bucket.methods.lock();
        assert!(status == 404 || methods.iter().all(Method::is_safe), "{methods:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_metadata_starts_if_its_bucket_hangs_or_it_gets_no_credentials() {
    let env = TestEnv::new().await;
    env.start().stop();
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", silent.local_addr().unwrap());

    assert_serves_without_its_bucket(&env, with_bucket(env.serve(&[]), &endpoint), "").await;

    let mut without_credentials = with_bucket(env.serve(&[]), &endpoint);
    without_credentials.env_remove("AWS_ACCESS_KEY_ID").env_remove("AWS_SECRET_ACCESS_KEY");
    without_credentials.env("AWS_METADATA_ENDPOINT", "http://127.0.0.1:1");
    assert_serves_without_its_bucket(&env, without_credentials, "127.0.0.1:1/").await;
}

fn gateway(cluster: &Cluster, node: &NodeProcess, endpoint: &str) -> Command {
    let other_region = format!("[storage.regions.us.s3]\nbucket = 'us'\nendpoint = '{endpoint}'\nallow_http = true\n");
    let config = cluster.env.write("gateway.toml", &other_region);

    let mut command = with_bucket(cluster.gateway_without_storage("gw-b", &[&node.address]), endpoint);
    command.args(["--config", &config, "--anonymous-pull", "true"]).args(TO_LOOPBACK);
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusing_bucket_stops_the_first_gateway_of_a_cluster_but_no_later_one() {
    let (status, code, advice) = REFUSALS[0];
    let bucket = RefusingBucket::start(status, code).await;
    let cluster = Cluster::new().await;
    let node = cluster.create();
    assert_fails(gateway(&cluster, &node, &bucket.endpoint), advice);

    Roadstead::start(cluster.gateway("gw-a", &[&node])).stop();
    assert_serves_without_its_bucket(&cluster.env, gateway(&cluster, &node, &bucket.endpoint), advice).await;

    let mut check = gateway(&cluster, &node, &bucket.endpoint);
    check.arg("--check-storage");
    assert_fails(check, advice);
}
