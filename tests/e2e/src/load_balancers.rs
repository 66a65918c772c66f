//! The configurations of `docs/running/load-balancers.md` and the `gateway.toml` of `docs/running/cluster.md`, as they are written: a load
//! balancer in front of two gateways with a bucket. Each machine of the pages is a host of its own.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::Config;
use roadstead_testkit::bucket::{self, ACCESS_KEY, SECRET_KEY};
use roadstead_testkit::network::{add_host, add_switch};
use roadstead_testkit::{Roadstead, Sandbox, cluster, documentation, files};
use serde_json::Value;

use crate::support::upstream_with;

const REPOSITORY: &str = "https://images.example.com/v2/virtual_registries/container/1/library/demo";
const CURL: &str = "ip netns exec client curl -sS --max-time 20 --cacert server.pem";
const HAPROXY: (&str, &str) = ("/etc/haproxy/haproxy.cfg", "haproxy -db -f /etc/haproxy/haproxy.cfg");

#[tokio::test(flavor = "multi_thread")]
async fn haproxy_ends_tls() {
    pull_through("haproxy-http", HAPROXY, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nginx_ends_tls() {
    pull_through("nginx", ("/etc/nginx/conf.d/roadstead.conf", "nginx -g 'daemon off;'"), "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn haproxy_passes_tls_on() {
    let options = "--listen 0.0.0.0:8443 --tls-certificate server.pem --tls-key server.key";
    pull_through("haproxy-tcp", HAPROXY, options).await;
}

fn documented(page: &str, marker: &str) -> String {
    documentation::page(&format!("running/{page}")).block_after(&format!("<!-- file: {marker} -->")).0
}

/// The node, the bucket and the upstream are in the namespace of the test.
fn set_up_machines(sandbox: &Sandbox) {
    add_switch();
    for (name, address) in
        [("gw-a", [10, 0, 0, 11]), ("gw-b", [10, 0, 0, 12]), ("balancer", [10, 0, 1, 10]), ("client", [10, 0, 2, 7])]
    {
        add_host(name, address);
    }
    sandbox.hosts("10.0.0.1 node-a.example node-b.example node-c.example\n10.0.0.11 gw-a.example\n10.0.0.12 gw-b.example\n10.0.1.10 images.example.com");
    start_name_server(sandbox);
    sandbox.write("/etc/roadstead/gateway.toml", &documented("cluster", "gateway"));
    sandbox.write("/etc/roadstead/secret-key", cluster::SECRET_KEY);
    sandbox.write("/etc/roadstead/admin-token", cluster::ADMIN_TOKEN);
    sandbox.run(
        "chmod 600 /etc/roadstead/{secret-key,admin-token}
         roadstead cluster tls init; for role in node gateway admin; do roadstead cluster tls issue --role $role; done
         cp roadstead-tls/{ca.pem,gateway.pem,gateway.key} /etc/roadstead
         roadstead gateway --config /etc/roadstead/gateway.toml --check-config
         openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=images.example.com \
             -addext subjectAltName=DNS:images.example.com -keyout server.key -out server.pem
         cat server.pem server.key >/etc/haproxy/images.example.com.pem
         for kind in pem key; do cp server.$kind /etc/nginx/images.example.com.$kind; done
         mkdir -p s3/images",
    );
}

/// Serves `/etc/hosts` over DNS, because a running HAProxy does not read that file again.
fn start_name_server(sandbox: &Sandbox) {
    sandbox.write("/etc/resolv.conf", "nameserver 10.0.0.1\n");
    let socket = UdpSocket::bind("10.0.0.1:53").unwrap();
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut query) {
            let _ = socket.send_to(&dns_response(&query[..length]), client);
        }
    });
}

/// The response to a DNS query with one question (RFC 1035 §4.1). Only IPv4 addresses are answered.
fn dns_response(query: &[u8]) -> Vec<u8> {
    const HEADER_BYTES: usize = 12;
    const TYPE_A: [u8; 2] = [0, 1];

    let mut labels = Vec::new();
    let mut at = HEADER_BYTES;
    while query[at] != 0 {
        let end = at + 1 + usize::from(query[at]);
        labels.push(String::from_utf8_lossy(&query[at + 1..end]));
        at = end;
    }
    let question = &query[HEADER_BYTES..at + 5];

    let hosts = std::fs::read_to_string("/etc/hosts").unwrap();
    let name = labels.join(".");
    let entry = hosts.lines().find(|line| line.split(' ').any(|word| word == name));
    let mut record = Vec::new();
    if let Some(entry) = entry
        && query[at + 1..at + 3] == TYPE_A
    {
        let address: Ipv4Addr = entry.split(' ').next().unwrap().parse().unwrap();
        // A pointer to the question's name, the type, the class, a TTL of one second, and the address's length.
        record.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4]);
        record.extend(address.octets());
    }

    // The query's ID, the flags of a successful response, and the number of records in each section.
    let header = [query[0], query[1], 0x81, 0x80, 0, 1, 0, u8::from(!record.is_empty()), 0, 0, 0, 0];
    [&header, question, &record].concat()
}

/// Gives `gw-b` another address, as when its machine is replaced.
fn move_second_gateway(sandbox: &Sandbox) {
    sandbox.run("ip -n gw-b address del 10.0.0.12/16 dev eth0; ip -n gw-b address add 10.0.0.13/16 dev eth0");
    sandbox.write("/etc/hosts", &sandbox.read("/etc/hosts").replace("10.0.0.12", "10.0.0.13"));
}

/// The variables replace what differs between gateways, and Amazon's bucket.
fn start_gateway(sandbox: &Sandbox, name: &str, options: &str) -> Roadstead {
    let line = format!(
        "ip netns exec {name} env ROADSTEAD_PEER_ADDRESS={name}.example:7100 ROADSTEAD_DATA_DIR={name} \
         ROADSTEAD_STORAGE_S3_ENDPOINT=http://10.0.0.1:9000 ROADSTEAD_STORAGE_S3_ALLOW_HTTP=true AWS_ACCESS_KEY_ID={ACCESS_KEY} \
         AWS_SECRET_ACCESS_KEY={SECRET_KEY} ROADSTEAD_ALLOW_UPSTREAM_NETWORKS=10.0.0.1 \
         roadstead gateway --config /etc/roadstead/gateway.toml --upstream demo=http://10.0.0.1:5000 {options}"
    );
    Roadstead::from(sandbox.start(name, &line)).until_it_serves()
}

fn pull(sandbox: &Sandbox, image: &Image) {
    let manifest = ("manifests/1".to_owned(), image.digest());
    for (path, digest) in
        [manifest].into_iter().chain(image.blobs().map(|blob| (format!("blobs/{}", blob.digest()), blob.digest())))
    {
        let sum = sandbox.run(&format!("{CURL} -f -u ci:{} {REPOSITORY}/{path} | sha256sum", cluster::ADMIN_TOKEN));
        assert_eq!(sum[..64], digest[7..]);
    }
}

async fn pull_through(marker: &str, (file, command): (&str, &str), options: &str) {
    let sandbox = Sandbox::new();
    set_up_machines(&sandbox);
    let certificate = |role| {
        format!(
            "--cluster-ca roadstead-tls/ca.pem --cluster-certificate roadstead-tls/{role}.pem --cluster-key roadstead-tls/{role}.key"
        )
    };
    let _node = sandbox.start(
        "node",
        &format!("roadstead node --node-id 1 --data-dir node --listen 10.0.0.1:7000 {}", certificate("node")),
    );
    sandbox.until(&format!("roadstead cluster init --node 10.0.0.1:7000 {}", certificate("admin")));
    let _s3 = bucket::start(&sandbox, "10.0.0.1:9000");
    let (_upstream, image) =
        upstream_with(Config { listen: ([10, 0, 0, 1], 5000).into(), ..Config::default() }, &[100_000, 2 << 20]).await;
    let [first, second] = ["gw-a", "gw-b"].map(|name| start_gateway(&sandbox, name, options));
    sandbox.write(file, &documented("load-balancers", marker));
    let _balancer = sandbox.start("balancer", &format!("ip netns exec balancer {command}"));

    sandbox.until(&format!("{CURL} -I {REPOSITORY}/manifests/1 | grep -i '^www-authenticate: .*realm=\"https://images.example.com/jwt/auth\"'"));
    pull(&sandbox, &image);

    // Docker and containerd use HTTP/1.1, and print only the status line of a refusal.
    let refusal = sandbox.run(&format!("{CURL} --http1.1 -I {REPOSITORY}/manifests/1"));
    assert!(refusal.starts_with("HTTP/1.1 401 Unauthorized from Roadstead: authentication is required"), "{refusal}");

    // No pull fails while a gateway restarts.
    let is_restarted = AtomicBool::new(false);
    let first = std::thread::scope(|threads| {
        for _ in 0..2 {
            threads.spawn(|| {
                while !is_restarted.load(Ordering::Relaxed) {
                    pull(&sandbox, &image);
                }
            });
        }

        let restart = threads.spawn(|| {
            first.stop();
            let restarted = start_gateway(&sandbox, "gw-a", options);
            let scheme = if options.is_empty() { "http" } else { "https" };
            sandbox.until(&format!("ip netns exec gw-a curl -fsSk {scheme}://127.0.0.1:8081/metrics | grep '^roadstead_pulls_total{{.*status=\"200\"'"));
            restarted
        });
        let restarted = restart.join();
        is_restarted.store(true, Ordering::Relaxed);
        restarted.unwrap()
    });

    let spooled: String = ["gw-a/audit", "gw-b/audit"]
        .iter()
        .flat_map(|folder| files(&sandbox.path(folder)))
        .filter_map(|file| std::fs::read_to_string(file).ok())
        .collect();
    let records =
        spooled.lines().filter_map(|line| line.parse::<Value>().ok()).filter(|record| record["kind"] == "pull");
    let clients: BTreeSet<_> = records.map(|record| record["client"].as_str().unwrap().to_owned()).collect();
    assert_eq!(clients, BTreeSet::from(["10.0.2.7".to_owned()]), "the audit log has the address of the client");

    // HAProxy follows a gateway to a new address. nginx has to be reloaded for that.
    if (file, command) == HAPROXY {
        first.process.kill();
        second.process.kill();
        move_second_gateway(&sandbox);
        let _moved = start_gateway(&sandbox, "gw-b", options);

        sandbox.until(&format!("{CURL} -f https://images.example.com/readyz"));
        pull(&sandbox, &image);
    }
}
