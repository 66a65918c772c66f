//! Certificates that expire soon, and renewed files for upstreams and buckets.

use std::sync::Arc;

use rcgen::{CertificateParams, KeyPair};
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::day::Day;
use roadstead_proto::epoch::FencingToken;
use roadstead_proto::image::digest::Digest;
use roadstead_storage::ChecksumKeys;
use roadstead_storage::config::{Cloud, S3, S3Credentials, Service};
use roadstead_storage::local_files::ca_file::CaFile;
use roadstead_storage::open::open_for_reading;
use roadstead_synthetic::registry::{Authority, Config, Tls};

use crate::cluster::cluster_fixture::Cluster;
use crate::test_env::{TAG, TestEnv};
use roadstead_testkit::{Roadstead, command};

/// A certificate that expires at the beginning of the eleventh day from now.
fn expiring() -> String {
    let day = Day::of(SystemClock.now()).after(11).to_string();
    let mut params = CertificateParams::default();
    params.not_after =
        rcgen::date_time_ymd(day[..4].parse().unwrap(), day[5..7].parse().unwrap(), day[8..].parse().unwrap());
    params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
}

/// The names of the certificates that expire within eleven days, according to these metrics.
fn expiring_in(metrics: &str) -> Vec<&str> {
    let series = metrics.lines().filter_map(|line| line.strip_prefix("roadstead_certificate_days_left{certificate=\""));
    let series = series.map(|series| series.split_once("\"} ").unwrap());
    series.filter(|(_, days)| days.parse::<i64>().unwrap() <= 11).map(|(name, _)| name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_certificate_of_every_file_is_in_the_log_the_metrics_and_doctor() {
    let mut env = TestEnv::new().await;
    let authority = Authority::new("authority");
    let root = reqwest::Certificate::from_pem(authority.pem().as_bytes()).unwrap();
    env.client = reqwest::Client::builder().no_proxy().tls_certs_only([root]).build().unwrap();
    let signed = authority.server(&[]).unwrap();

    // The first certificate of each file is valid for centuries.
    env.write("chain.pem", &(signed.certificate + &expiring()));
    env.write("chain.key", &signed.key);
    env.write("ca.pem", &(authority.pem() + &expiring()));
    let settings = "
        tls_certificate = 'chain.pem'
        tls_key = 'chain.key'
        upstream_ca = 'ca.pem'
        upstream = [{ name = 'own', url = 'https://own.example', ca = 'ca.pem' }]
        upstream_connection = [{ host = 'a.example', ca = 'ca.pem', client_certificate = 'chain.pem', client_key = 'chain.key' }]
        storage.regions.far.s3 = { bucket = 'images', region = 'far', ca = 'ca.pem' }";

    let roadstead = Roadstead::start(env.serve(&["--config", &env.write("serve.toml", settings)]));

    let names = [
        "a.example ca",
        "a.example client_certificate",
        "server",
        "storage far ca",
        "upstream default/own ca",
        "upstream_ca",
    ];
    for name in names {
        roadstead.logged(&format!("certificate=\"{name}\""));
    }
    roadstead.logged("`roadstead upstream update 1 --upstream-ca FILE`");
    assert_eq!(expiring_in(&env.metrics(&roadstead).await), names);

    let args = ["doctor", "--url", &roadstead.url, "--ca", "ca.pem", "--token-file", "data/admin-token"];
    let doctor = command(&env.path(""), &args).env("PATH", "").output().unwrap();
    let said = String::from_utf8(doctor.stdout).unwrap();
    let is_reported = |name| said.lines().any(|line| line.starts_with("NO") && line.contains(&format!("`{name}`")));
    assert!(!doctor.status.success() && names.iter().all(is_reported), "{said}");
    roadstead.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reports_an_authority_of_the_cluster_that_expires() {
    let cluster = Cluster::new().await;
    let node = cluster.node_command(1, "127.0.0.1:0");
    let ca = cluster.authority().file("ca.pem");
    std::fs::write(&ca, std::fs::read_to_string(&ca).unwrap() + &expiring()).unwrap();
    let node = cluster.create_with(node);
    node.process.logged("the certificate expires soon");
    let metrics = cluster.env.client.get(format!("{}/metrics", node.admin_url)).send().await.unwrap();
    assert_eq!(expiring_in(&metrics.text().await.unwrap()), ["cluster_ca"]);
    node.process.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn renewed_files_for_an_upstream_are_used_without_a_restart() {
    let authority = Arc::new(Authority::new("authority"));
    let former = Authority::new("former");
    let tls = Tls { clients: Some(Arc::clone(&authority)), ..Tls::new(Arc::clone(&authority)) };
    let env = TestEnv::with(Config { tls: Some(tls), ..Config::default() }).await;
    let write = |authority: &Authority| {
        // One file, so that the change is never half done.
        let client = authority.client("roadstead");
        env.write("new.pem", &[client.certificate, client.key, authority.pem()].concat());
        std::fs::rename(env.path("new.pem"), env.path("all.pem")).unwrap();
    };
    write(&former);
    let host = env.upstream.addr();
    let settings = format!(
        "[[upstream_connection]]\nhost = '{host}'\nca = 'all.pem'\nclient_certificate = 'all.pem'\nclient_key = 'all.pem'"
    );
    let settings = env.write("serve.toml", &format!("anonymous_pull = true\n{settings}"));
    let roadstead = Roadstead::start(env.serve(&["--upstream", &env.upstream_arg(), "--config", &settings]));

    write(&authority);
    roadstead.logged("new connections use the new certificate");
    env.pull(&roadstead, TAG).await;
    roadstead.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_authority_of_a_bucket_is_used_without_a_restart() {
    // Any server with TLS shows whether the client trusts it.
    let authority = Arc::new(Authority::new("authority"));
    let env = TestEnv::with(Config { tls: Some(Tls::new(Arc::clone(&authority))), ..Config::default() }).await;
    let file = CaFile::read(env.write("ca.pem", &Authority::new("former").pem()).into()).unwrap();
    let credentials = Some(S3Credentials { access_key_id: "id".to_owned(), secret_access_key: Secret::new("secret") });
    let s3 = S3 { bucket: "images".to_owned(), region: None, path_style: None, credentials };
    let bucket = Cloud {
        service: Service::S3(s3),
        prefix: String::new(),
        endpoint: Some(env.upstream.url()),
        public_endpoint: None,
        allow_http: false,
        certificates: Some(file.clone()),
    };
    let meter = opentelemetry::global::meter("test");
    let store = open_for_reading(&bucket, &ChecksumKeys::new(&[0; 32], &[]), &meter).unwrap();
    let object = ObjectKey { digest: Digest::sha256(b"a"), token: FencingToken(1) };
    let is_distrusted =
        async || format!("{:?}", store.get(&object, 1, 0..1).await.err()).contains("not signed by a trusted CA");
    assert!(is_distrusted().await);

    env.write("ca.pem", "");
    assert!(file.reload().is_err(), "an incomplete file is not used");
    env.write("ca.pem", &authority.pem());
    assert!(file.reload().unwrap());
    // The failures have opened the circuit breaker, until its next probe.
    let trusted = async {
        while is_distrusted().await {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(roadstead_testkit::TIMEOUT, trusted).await.expect("the new authority is trusted");
}
