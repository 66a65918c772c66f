//! Explains the pull of an image whose host has no upstream yet. An explanation creates none.

use roadstead_api::{Explanation, Freshness, RuleOutcome, Step};
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::records::story;

/// An image that is not cached anywhere. `step` is what a pull of it would do.
pub(super) fn explained(
    registry: RegistryId,
    host: &Namespace,
    repository: &RepositoryName,
    reference: &Reference,
    step: story::Step,
) -> Explanation {
    Explanation {
        registry_id: registry.0,
        image: String::new(),
        repository: repository.to_string(),
        name: FullName::new(host.normalised().as_str(), repository).into(),
        reference: reference.to_string(),
        pull_name: None,
        by_rules: RuleOutcome::default(),
        steps: vec![Step::foreseen(step)],
        refused: None,
        digest: None,
        size: None,
        media_type: None,
        freshness: Freshness::Absent,
        checked_at: None,
        fresh_until: None,
        served_until: None,
        answered_by: None,
        asked_first: None,
        stored: false,
        stored_elsewhere: false,
        stored_images: Vec::new(),
        source: None,
        upstreams: Vec::new(),
        creates_upstream: false,
        needs_token: true,
        who_may_pull: None,
        last_failure: None,
        deletion: None,
    }
}
