//! What current engines notice of the restart of a single server.

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Effect, Fault, Kind, Upstream};
use roadstead_testkit::{Sandbox, Signal};

use super::fixture::start_current_docker;
use crate::support::engines::start_containerd;

const ENGINES: [&str; 2] = ["docker", "containerd"];
const LARGE_LAYER: u64 = 8 << 20;

fn pull(engine: &str, repository: &str) -> String {
    let image = format!("127.0.0.1:8080/all/{engine}/{repository}:1");
    match engine {
        "docker" => format!("docker pull -q {image}"),
        _ => format!("ctr images pull --plain-http {image}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_server_serves_new_pulls_until_the_slow_ones_have_succeeded() {
    let sandbox = Sandbox::new();
    sandbox.run("ln -s $TOOLS/containerd/usr/bin/* bin/");
    let _engines = [start_containerd(&sandbox), start_current_docker(&sandbox)];
    let upstream = Upstream::start(Config::default()).await.unwrap();
    for (seed, engine) in (1..).zip(ENGINES) {
        upstream.push(&format!("{engine}/large"), "1", &Image::builder(seed).layers(&[LARGE_LAYER]).tar().build());
        upstream.push(&format!("{engine}/small"), "1", &Image::builder(10 + seed).layers(&[10_000]).tar().build());
    }
    let options = format!("--upstream local={} --drain-timeout 10m", upstream.url());
    let roadstead = sandbox.serve(&options);

    // Each engine receives half of a layer, and waits for the rest.
    upstream.add_fault(Fault::new(Effect::Hang { after: LARGE_LAYER / 2 }).on(Kind::BlobGet));
    let slow_pulls = ENGINES.map(|engine| sandbox.start(&format!("slow-{engine}"), &pull(engine, "large")));
    sandbox.until("test $(find /var/lib/containerd -path '*/ingest/*/data' -size +500k | wc -l) = 2");

    roadstead.signal(Signal::TERM);
    roadstead.logged("draining");
    for engine in ENGINES {
        sandbox.run(&pull(engine, "small"));
    }

    upstream.release();
    for slow_pull in slow_pulls {
        let ended = slow_pull.ended();
        assert_eq!(ended.code, Some(0), "{}", ended.output());
    }
    assert_eq!(roadstead.ended().code, Some(0));

    let _restarted = sandbox.serve(&options);
    for engine in ENGINES {
        sandbox.run(&pull(engine, "large"));
    }
}
