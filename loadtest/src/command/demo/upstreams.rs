//! The upstreams of the demo. Their images have well-known names and synthetic content.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Fault, Upstream};

use super::catalogue::{ORIGINS, Published};

/// How much smaller the images are than the real ones, which would take some 45 GB.
const SCALE: u64 = 1000;

/// The running upstreams, by name.
pub(super) struct Upstreams(BTreeMap<&'static str, Upstream>);

impl Upstreams {
    pub(super) async fn start() -> std::io::Result<Self> {
        let mut upstreams = BTreeMap::new();
        for origin in ORIGINS {
            let faults = vec![Fault::latency(Duration::from_millis(origin.latency_ms))];
            let mut config = Config { faults, ..origin.profile.config() };
            // The demo fills its cache all at once, which would nearly use up the limit for anonymous pulls.
            if let Some(limit) = &mut config.rate_limit {
                limit.anonymous = limit.signed_in;
            }
            upstreams.insert(origin.name, Upstream::start(config).await?);
        }
        Ok(Self(upstreams))
    }

    /// Points the tag to the image with this build number.
    pub(super) fn publish(&self, tag: &Published, number: u64) {
        self.0[tag.origin.name].push(&tag.repository, tag.tag, &build(tag, number));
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

/// The tag's image with this build number. Its digest is the same in every demo, so the tour can quote it. The layer is
/// a tar archive, so that Docker and podman can unpack it.
pub(super) fn build(tag: &Published, number: u64) -> Image {
    let seed = tag.name().bytes().fold(number, |seed, byte| seed.wrapping_mul(257).wrapping_add(byte.into()));
    Image::builder(seed).layers(&[tag.real_bytes() / SCALE]).tar().build()
}
