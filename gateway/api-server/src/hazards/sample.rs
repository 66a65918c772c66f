//! Registries for the tests of hazards.

use roadstead_api::hazard::Hazard;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_proto::configuration::registry::{GroupId, Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::{OwnedImages, Rules};
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
use roadstead_proto::epoch::{Epoch, Revision};
use roadstead_proto::time::Timestamp;

use super::lineup::Lineup;
use super::plans::Plans;

pub(super) struct Sample {
    registry: Registry,
    upstreams: Vec<Upstream>,
}

impl Sample {
    /// Parses a comma-separated list of upstreams. Each is `ID HOST`, optionally followed by `host-only`, `shared`,
    /// patterns that it owns, and denied patterns that begin with `!`.
    pub(super) fn new(upstreams: &str) -> Self {
        let mut registry = Registry::new(RegistryId(1), GroupId(1), "all".into(), Revision(1), Timestamp(0));
        registry.official_images = true;
        Self { registry, upstreams: upstreams.split_terminator(", ").map(upstream).collect() }
    }

    pub(super) fn lineup(&self) -> Lineup<'_> {
        Lineup::new(&self.registry, &self.upstreams)
    }
}

fn upstream(text: &str) -> Upstream {
    let words: Vec<&str> = text.split(' ').collect();
    let owned: Vec<&str> = words.iter().copied().filter(|word| word.contains('*') && !word.starts_with('!')).collect();
    let denied = words.iter().filter_map(|word| word.strip_prefix('!'));
    let settings = UpstreamSettings {
        host_only: words.contains(&"host-only"),
        owns: OwnedImages::parse(&owned).unwrap(),
        rules: Rules::new(denied.map(|pattern| format!("deny {pattern}").parse().unwrap()).collect()).unwrap(),
        ..UpstreamSettings::new(words[1], format!("https://{}", words[1]).parse().unwrap())
    };

    Upstream {
        id: UpstreamId(words[0].parse().unwrap()),
        group: GroupId(if words.contains(&"shared") { 2 } else { 1 }),
        settings,
        epoch: Epoch(1),
        created_at: Timestamp(0),
        updated_at: Timestamp(0),
    }
}

pub(super) fn plans(before: &str, after: &str) -> Plans {
    Plans::new(&Sample::new(before).lineup(), &Sample::new(after).lineup(), &Keyring::generate().unwrap())
}

/// Asserts that there is exactly one hazard and that it contains `expected`, or that there is none.
#[track_caller]
pub(super) fn assert_one_with(hazards: &[Hazard], expected: Option<&str>, case: &str) {
    assert_eq!(hazards.len(), usize::from(expected.is_some()), "{case}: {hazards:?}");
    assert!(hazards.iter().all(|hazard| hazard.message.contains(expected.unwrap())), "{case}: {hazards:?}");
}
