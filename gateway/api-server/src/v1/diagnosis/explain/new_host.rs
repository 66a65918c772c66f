//! Explains the pull of an image whose host has no upstream yet. An explanation creates none.

use roadstead_api::{Explanation, Step};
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
        repository: repository.to_string(),
        name: FullName::new(host.normalised().as_str(), repository).into(),
        reference: reference.to_string(),
        steps: vec![Step::foreseen(step)],
        needs_token: true,
        ..Explanation::default()
    }
}
