//! The upstreams of the demo. Their images have well-known names and synthetic content.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Bandwidth, Config, Fault, Profile, Upstream};

/// The demo's upstreams. Each has its name in `registries.toml`, the registry that it imitates, and its latency in
/// milliseconds.
const UPSTREAMS: [(&str, Profile, u64); 4] = [
    ("docker-hub", Profile::DockerHub, 40),
    ("dhi", Profile::Dhi, 30),
    ("quay", Profile::Quay, 60),
    ("internal", Profile::Plain, 5),
];

/// The demo's images, each as upstream, repository, tag and size in kilobytes.
const IMAGES: [(&str, &str, &str, u64); 13] = [
    ("docker-hub", "library/alpine", "3.20", 380),
    ("docker-hub", "library/golang", "1.25", 6_200),
    ("docker-hub", "library/nginx", "1.29", 2_100),
    ("docker-hub", "library/node", "16", 3_300),
    ("docker-hub", "library/node", "22", 5_400),
    ("docker-hub", "library/postgres", "13", 3_100),
    ("docker-hub", "library/postgres", "17", 3_600),
    ("docker-hub", "library/python", "3.13", 4_300),
    ("dhi", "node", "22", 1_900),
    ("dhi", "postgres", "17", 1_700),
    ("dhi", "python", "3.13", 1_400),
    ("quay", "prometheus/prometheus", "v3.5.0", 2_800),
    ("internal", "payments/ledger", "2.4.1", 1_200),
];

/// The real images are about this many times as large.
const SCALE: u64 = 20;

/// The size in bytes that the real image has.
pub(super) fn real_size(repository: &str, tag: &str) -> Option<u64> {
    IMAGES.iter().find(|image| (image.1, image.2) == (repository, tag)).map(|image| image.3 * 1000 * SCALE)
}

pub(super) async fn start() -> std::io::Result<BTreeMap<&'static str, Upstream>> {
    let mut upstreams = BTreeMap::new();
    for (name, profile, latency) in UPSTREAMS {
        let faults = vec![Fault::latency(Duration::from_millis(latency))];
        let config = Config { faults, bandwidth: Bandwidth::total(12_500_000), ..profile.config() };
        upstreams.insert(name, Upstream::start(config).await?);
    }

    for (seed, (upstream, repository, tag, kilobytes)) in (1..).zip(IMAGES) {
        upstreams[upstream].push(repository, tag, &image(seed, kilobytes));
    }
    Ok(upstreams)
}

/// A synthetic image whose layers are tar archives, so that docker and podman can unpack it.
pub(super) fn image(seed: u64, kilobytes: u64) -> Image {
    Image::builder(seed).layers(&[kilobytes * 700, kilobytes * 300]).tar().build()
}
