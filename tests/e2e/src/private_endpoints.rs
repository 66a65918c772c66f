//! A registry that redirects layers to a host with a private address, as `registry.k8s.io` does in a VPC with an
//! interface endpoint for S3.

use std::net::Ipv4Addr;

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Fault, Kind, Upstream};
use roadstead_testkit::Sandbox;
use serde_json::json;

use crate::support::REGISTRY_URL;
use crate::support::api::api;

#[tokio::test(flavor = "multi_thread")]
async fn layers_are_downloaded_from_a_private_host_that_the_operator_has_named() {
    let sandbox = Sandbox::new();
    sandbox.run("ip address add 10.77.0.1/24 dev lo");
    sandbox.hosts("10.77.0.1 layers.example internal.example");

    let registry = Upstream::start(Config::default()).await.unwrap();
    let listen = (Ipv4Addr::new(10, 77, 0, 1), 0).into();
    let storage = Upstream::start(Config { listen, ..Config::default() }).await.unwrap();
    let image = Image::builder(1).layers(&[1000, 2000]).build();
    registry.push("app", "1", &image);
    storage.push("app", "1", &image);

    let port = storage.addr().port();
    let to_storage = Fault::redirect_to(&format!("http://layers.example:{port}{{target}}"));
    registry.set_faults([to_storage.clone().on(Kind::BlobGet), to_storage.on_manifests().of("moved")]);
    let pulls = |path: &str| sandbox.output(&format!("curl -fsS -o pulled {REGISTRY_URL}/app/{path}")).code == Some(0);
    let layer = |number: usize| format!("blobs/{}", image.layers()[number].digest());
    let options = format!("--config serve.toml --upstream one={}", registry.url());

    // Without the setting, the log and the connection test recommend it.
    sandbox.write("serve.toml", "prefetch = 0");
    let roadstead = sandbox.serve(&options);
    assert!(pulls("manifests/1") && !pulls(&layer(0)));
    roadstead.logged("private_blob_redirects = true");
    sandbox.until("(roadstead upstream test one 2>&1 || true) | grep 'layers.example.*private_blob_redirects = true'");
    assert_eq!(storage.counters().total(), 0);
    drop(roadstead);

    let connection = format!("[[upstream_connection]]\nhost = 'layers.example:{port}'\nprivate_blob_redirects = true");
    sandbox.write("serve.toml", &format!("prefetch = 0\n{connection}"));
    let roadstead = sandbox.serve(&format!("{options} --allow-upstream-network 10.77.0.0/24"));
    assert!(pulls(&layer(0)));

    // The host cannot redirect further into its network, although that network is allowed for upstreams.
    storage.set_faults([Fault::redirect_to(&format!("http://internal.example:{port}{{target}}")).times(1)]);
    assert!(!pulls(&layer(1)));
    drop(roadstead);

    // The host is reached without an allowed network too, but only for blobs.
    let _roadstead = sandbox.serve(&options);
    sandbox.run("roadstead upstream test one");
    assert!(pulls(&layer(1)));
    storage.push("app", "moved", &image);
    assert!(!pulls("manifests/moved"));

    // An upstream at that host cannot reuse the open connection. It is accepted only while its name does not resolve.
    sandbox.hosts("");
    let upstream = json!({ "name": "two", "url": format!("http://layers.example:{port}"), "host_only": false });
    api(&sandbox, "POST", "/api/v1/registries/1/upstreams", upstream);
    storage.push("app", "inner", &image);
    assert!(!pulls("manifests/inner"));
}
