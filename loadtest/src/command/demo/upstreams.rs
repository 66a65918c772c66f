//! The upstreams of the demo. Their images have well-known names and synthetic content.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Bandwidth, Config, Fault, Profile, Upstream};

/// The bandwidth of each upstream.
pub(super) const BYTES_PER_SECOND: u64 = 12_500_000;

/// A registry that the demo imitates.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    /// The name of its upstream in `configuration.toml`.
    pub(super) name: &'static str,
    host: &'static str,
    profile: Profile,
    pub(super) latency_ms: u64,
}

const HUB: Origin = Origin { name: "docker-hub", host: "docker.io", profile: Profile::DockerHub, latency_ms: 40 };
const DHI: Origin = Origin { name: "dhi", host: "dhi.io", profile: Profile::Dhi, latency_ms: 30 };
const QUAY: Origin = Origin { name: "quay", host: "quay.io", profile: Profile::Quay, latency_ms: 60 };
const INTERNAL: Origin =
    Origin { name: "internal", host: "registry.example.com", profile: Profile::Plain, latency_ms: 5 };

/// A tag that an upstream publishes.
#[derive(Clone, Copy)]
pub(super) struct Published {
    pub(super) origin: Origin,
    pub(super) repository: &'static str,
    pub(super) tag: &'static str,
    /// The size of the layers. It also seeds their content, so no two tags may have the same size.
    kilobytes: u64,
}

const ALPINE: Published = Published::new(HUB, "library/alpine", "3.20", 380);
pub(super) const GOLANG: Published = Published::new(HUB, "library/golang", "1.25", 6_200);
pub(super) const NGINX: Published = Published::new(HUB, "library/nginx", "1.29", 2_100);
const NODE_16: Published = Published::new(HUB, "library/node", "16", 3_300);
pub(super) const NODE: Published = Published::new(HUB, "library/node", "22", 5_400);
pub(super) const POSTGRES_13: Published = Published::new(HUB, "library/postgres", "13", 3_100);
pub(super) const POSTGRES: Published = Published::new(HUB, "library/postgres", "17", 3_600);
pub(super) const PYTHON: Published = Published::new(HUB, "library/python", "3.13", 4_300);
pub(super) const HARDENED_NODE: Published = Published::new(DHI, "node", "22", 1_900);
pub(super) const HARDENED_POSTGRES: Published = Published::new(DHI, "postgres", "17", 1_700);
pub(super) const HARDENED_PYTHON: Published = Published::new(DHI, "python", "3.13", 1_400);
pub(super) const PROMETHEUS: Published = Published::new(QUAY, "prometheus/prometheus", "v3.5.0", 2_800);
pub(super) const LEDGER: Published = Published::new(INTERNAL, "payments/ledger", "2.4.1", 1_200);

const CATALOGUE: [Published; 13] = [
    ALPINE,
    GOLANG,
    NGINX,
    NODE_16,
    NODE,
    POSTGRES_13,
    POSTGRES,
    PYTHON,
    HARDENED_NODE,
    HARDENED_POSTGRES,
    HARDENED_PYTHON,
    PROMETHEUS,
    LEDGER,
];

impl Published {
    const fn new(origin: Origin, repository: &'static str, tag: &'static str, kilobytes: u64) -> Self {
        Self { origin, repository, tag, kilobytes }
    }

    /// The full name, such as `docker.io/library/node:22`.
    pub(super) fn name(&self) -> String {
        format!("{}/{}:{}", self.origin.host, self.repository, self.tag)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.kilobytes * 1000
    }
}

/// The running upstreams, by name.
pub(super) struct Upstreams(BTreeMap<&'static str, Upstream>);

impl Upstreams {
    /// Starts the upstreams. Also returns the digest of each tag, by its full name.
    pub(super) async fn start() -> std::io::Result<(Self, BTreeMap<String, String>)> {
        let mut upstreams = Self(BTreeMap::new());
        for origin in [HUB, DHI, QUAY, INTERNAL] {
            let faults = vec![Fault::latency(Duration::from_millis(origin.latency_ms))];
            let config = Config { faults, bandwidth: Bandwidth::total(BYTES_PER_SECOND), ..origin.profile.config() };
            upstreams.0.insert(origin.name, Upstream::start(config).await?);
        }

        let digests = CATALOGUE.iter().map(|tag| (tag.name(), upstreams.publish(tag, 0))).collect();
        Ok((upstreams, digests))
    }

    /// Points the tag to the image with this build number, and returns its digest. The layers are tar archives, so that
    /// docker and podman can unpack them.
    pub(super) fn publish(&self, tag: &Published, build: u64) -> String {
        let layers = [tag.kilobytes * 700, tag.kilobytes * 300];
        let image = Image::builder(tag.kilobytes + build).layers(&layers).tar().build();
        self.0[tag.origin.name].push(tag.repository, tag.tag, &image);
        image.digest().to_owned()
    }

    /// Replaces each upstream's name in braces with its URL.
    pub(super) fn fill_in(&self, template: &str) -> String {
        let mut text = template.to_owned();
        for (name, upstream) in &self.0 {
            text = text.replace(&format!("{{{name}}}"), &upstream.url());
        }
        text
    }
}
