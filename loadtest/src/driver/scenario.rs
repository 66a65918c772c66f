//! Scenario files. `docs/running/load-tests.md` describes the keys.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use roadstead_synthetic::registry::Change;
use serde::{Deserialize, Serialize};

use super::units::{Size, Span};
use crate::puller::ClientKind;

/// Limits on the size of a scenario. They exist because each image is hashed before the run, and each runner (simulated
/// client) opens its own connections.
const IMAGES_MAX: u64 = 10_000;
const BYTES_MAX: u64 = 1 << 40;
const RUNNERS_MAX: u64 = 100_000;

macro_rules! built_in {
    ($($name:literal),*) => { &[$(($name, include_str!(concat!("../../scenarios/", $name, ".toml")))),*] };
}

/// The names and texts of the scenarios that the program contains.
pub const BUILT_IN: &[(&str, &str)] = built_in!(
    "laptop",
    "warm-fleet",
    "nine-o-clock",
    "cold-stampede",
    "rolling-tag",
    "new-base-image",
    "failover",
    "slow-clients",
    "regions",
    "throughput",
    "bucket",
    "first-pull",
    "slow-link",
    "revalidation",
    "upstream-faults"
);

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Scenario {
    pub title: String,
    /// The initial settings of the synthetic upstream, such as faults and bandwidth. They are applied again before each
    /// stage of the test.
    pub upstream: Change,
    #[serde(rename = "image")]
    pub images: Vec<ImageFamily>,
    #[serde(rename = "load")]
    pub loads: Vec<Load>,
}

/// An `[[image]]` entry of a scenario file. It describes a set of synthetic images with the same layer sizes but
/// different content.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImageFamily {
    pub name: String,
    pub layers: Vec<Size>,
    pub count: Option<u32>,
    /// The name of an earlier `[[image]]` entry in the scenario file. The layers of its first image become the base
    /// layers of these images.
    pub base: Option<String>,
    /// Whether each image is published in an index with an attestation, like Docker's official images.
    #[serde(default)]
    pub attested: bool,
}

/// One load of a scenario: a group of simulated clients (runners) that all behave in the same way. The report has a
/// chart for each load.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Load {
    pub name: String,
    /// Whether this load runs at the same time as the previous one, instead of after it.
    pub beside: bool,
    pub client: ClientKind,
    pub runners: u64,
    /// The number of pulls to start each second, however fast the server is (open loop). Without it, each simulated
    /// client starts its next pull `pause` after the previous one has ended.
    pub rate: Option<f64>,
    pub ramp: Span,
    pub pause: Span,
    pub time: Option<Span>,
    pub pulls: Option<u64>,
    /// The names of the scenario's `[[image]]` entries whose images are pulled. Empty means all.
    pub images: Vec<String>,
    /// How unequal the popularity of the images is, as the exponent of Zipf's law. With 0, the images are pulled in
    /// turn.
    pub zipf: f64,
    /// Whether each image is pulled before the measurement.
    pub warm: bool,
    /// How long to wait after warming the cache, so that it can write the images to its store.
    pub settle: Span,
    /// Which of the server's addresses the simulated clients try first, counted from 1. By default, the clients are
    /// spread over all addresses.
    pub address: Option<usize>,
    /// The download limit of each simulated client, in bytes per second.
    pub bandwidth: Option<Size>,
    /// A delay before each request, which simulates network latency.
    pub latency: Span,
    pub verify: bool,
    pub timeout: Span,
    pub max_p99: Option<Span>,
    pub max_failed_percent: f64,
    pub min_rate: Option<f64>,
    #[serde(rename = "event", skip_serializing)]
    pub events: Vec<Event>,
}

impl Default for Load {
    fn default() -> Self {
        Self {
            name: "Pulls".to_owned(),
            beside: false,
            client: ClientKind::Containerd,
            runners: 1,
            rate: None,
            ramp: Span::default(),
            pause: Span::default(),
            time: None,
            pulls: None,
            images: Vec::new(),
            zipf: 0.0,
            warm: true,
            settle: Span::default(),
            address: None,
            bandwidth: None,
            latency: Span::default(),
            verify: true,
            timeout: Span(Duration::from_mins(10)),
            max_p99: None,
            max_failed_percent: 0.0,
            min_rate: None,
            events: Vec::new(),
        }
    }
}

/// An action at a set time during a load test, such as rebuilding images or changing the upstream's behaviour.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Event {
    pub at: Span,
    /// The label of the event in the chart. `--on NAME=COMMAND` attaches a shell command to it.
    pub name: String,
    /// The name of the `[[image]]` entry whose images get new layers at this event. Images that are based on them get
    /// new layers too.
    pub rebuild: Option<String>,
    /// Whether the rebuilt images are pushed under the existing tag. Otherwise the simulated clients pull a new tag
    /// from then on.
    pub keep_tag: bool,
    pub upstream: Option<Change>,
}

impl Scenario {
    /// Splits the scenario's loads into consecutive stages. The loads of one stage run at the same time.
    pub fn stages(&self) -> impl Iterator<Item = &[Load]> {
        self.loads.chunk_by(|_, next| next.beside)
    }

    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.loads.iter().flat_map(|load| &load.events)
    }

    /// # Errors
    ///
    /// When a name is unknown, or a value is out of range.
    pub fn check(&self) -> anyhow::Result<()> {
        ensure!(!self.loads.is_empty(), "the scenario has no [[load]]");
        self.upstream.check()?;
        self.check_images()?;

        for stage in self.stages() {
            let events = stage.iter().flat_map(|load| &load.events);
            ensure!(events.is_sorted_by_key(|event| event.at.0), "events must be listed in the order of their times");
        }

        for load in &self.loads {
            self.check_load(load).with_context(|| format!("in the load “{}”", load.name))?;
        }
        Ok(())
    }

    fn check_images(&self) -> anyhow::Result<()> {
        let mut total_images = 0_u64;
        let mut total_bytes = 0_u64;
        for (index, ImageFamily { name, layers, count, base, .. }) in self.images.iter().enumerate() {
            let earlier = &self.images[..index];
            ensure!(
                is_valid_image_name(name),
                "the image name `{name}` may contain only lower-case letters, digits and hyphens"
            );
            ensure!(!has_family(earlier, name), "two images have the name `{name}`");
            if let Some(base) = base {
                require_family(earlier, base)?;
            }

            let count = u64::from(count.unwrap_or(1));
            ensure!(count > 0, "the `count` of the image `{name}` must be at least 1");
            total_images += count;
            for size in layers {
                total_bytes = total_bytes.saturating_add(size.0.saturating_mul(count));
            }
        }

        ensure!(
            total_images <= IMAGES_MAX && total_bytes <= BYTES_MAX,
            "a scenario may have at most {IMAGES_MAX} images and 1 TiB"
        );
        Ok(())
    }

    fn check_load(&self, load: &Load) -> anyhow::Result<()> {
        let rebuilt = load.events.iter().filter_map(|event| event.rebuild.as_ref());
        for name in load.images.iter().chain(rebuilt) {
            require_family(&self.images, name)?;
        }
        load.check()
    }
}

fn is_valid_image_name(name: &str) -> bool {
    name.split('-').all(|part| !part.is_empty() && part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9')))
}

fn has_family(families: &[ImageFamily], name: &str) -> bool {
    families.iter().any(|family| family.name == name)
}

fn require_family(families: &[ImageFamily], name: &str) -> anyhow::Result<()> {
    ensure!(has_family(families, name), "no earlier [[image]] has the name `{name}`");
    Ok(())
}

impl Load {
    pub(super) fn check(&self) -> anyhow::Result<()> {
        ensure!((1..=RUNNERS_MAX).contains(&self.runners), "`runners` must be between 1 and {RUNNERS_MAX}");
        ensure!(
            self.rate.is_none_or(|rate| (0.001..=1e7).contains(&rate)),
            "`rate` must be between 0.001 and 10,000,000"
        );
        ensure!((0.0..=10.0).contains(&self.zipf), "`zipf` must be between 0 and 10");
        ensure!(self.address != Some(0), "`address` counts from 1");

        for Event { at, name, upstream, .. } in &self.events {
            ensure!(
                at.0.is_zero() || self.time.is_none_or(|time| at.0 < time.0),
                "the event “{name}” is scheduled after the load ends"
            );
            if let Some(change) = upstream {
                change.check()?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_built_in_scenarios_are_valid() {
        for (name, text) in BUILT_IN {
            toml::from_str::<Scenario>(text).expect(name).check().expect(name);
        }
    }

    #[test]
    fn an_invalid_scenario_is_refused_with_the_reason() {
        for (text, reason) in [
            ("", "has no [[load]]"),
            ("[[load]]\nrunner = 1", "unknown field `runner`"),
            ("[[load]]\ntime = 'soon'", "`soon` is not a valid duration"),
            ("[[load]]\nrate = nan", "in the load “Pulls”: `rate` must be"),
            ("[[load]]\nimages = ['app']", "no earlier [[image]] has the name `app`"),
            (
                "[[load]]\ntime = '1s'\nevent = [{ at = '2s', name = 'late' }]",
                "“late” is scheduled after the load ends",
            ),
            ("image = [{ name = 'a', layers = ['9GB'], count = 9000 }]\n[[load]]", "at most 10000 images and 1 TiB"),
        ] {
            let checked =
                toml::from_str::<Scenario>(text).map_err(anyhow::Error::from).and_then(|parsed| parsed.check());
            let error = format!("{:#}", checked.unwrap_err());
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
