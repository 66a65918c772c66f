//! Decides whether the first segments of a name are the prefix of a virtual registry and a host, or belong to the
//! repository: `ci/quay.io/team/app` is `team/app` at `quay.io`, through the registry `ci`.

use roadstead_base::oci::pull_path::RepositoryAddress;
use roadstead_metadata::snapshot::{RegistryView, Snapshot};
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::configuration::upstream::is_public_or_cloud;
use roadstead_proto::image::name::{self, RepositoryName};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::image_reference::ImageReference;

use super::candidate::ImageRequest;

/// Splits `ci/team/app` into the registry with the prefix `ci`, and `team/app`. `None` if the first segment is no
/// prefix, so that the whole name goes to the registry `mirror`. `ns` is the host that a mirror request names.
pub fn split_prefix(
    snapshot: &Snapshot,
    name: &RepositoryName,
    mirror: Option<RegistryId>,
    ns: Option<&Namespace>,
) -> Option<RepositoryAddress> {
    let (prefix, rest) = name.as_str().split_once('/')?;
    let id = *snapshot.prefixes.get(prefix)?;

    if let Some(mirror_id) = mirror
        && mirror_id != id
        && let Some(mirror) = snapshot.registries.get(&mirror_id)
        && belongs_to_mirror(name, mirror, snapshot.registries.get(&id).map(|view| &**view), (prefix, rest), ns)
    {
        return None;
    }

    Some(RepositoryAddress { registry: Some(id), repository: name.without_first_segment()? })
}

/// Whether the whole `name` goes to `mirror`, although its first segment is the `prefix` of the registry `prefixed`.
fn belongs_to_mirror(
    name: &RepositoryName,
    mirror: &RegistryView,
    prefixed: Option<&RegistryView>,
    (prefix, rest): (&str, &str),
    ns: Option<&Namespace>,
) -> bool {
    let registry = prefixed.map(|view| &view.registry);

    // Any maintainer can derive a prefix by naming a registry. That must not take names that an upstream owns.
    let chosen_prefix = registry.and_then(|registry| registry.chosen_prefix.as_ref());
    let is_chosen = chosen_prefix.is_some_and(|chosen| chosen.as_str() == prefix);
    if !is_chosen && mirror.owners(name).any(|view| view.other_group.is_none() && view.policy.owns_literally(name)) {
        return true;
    }

    // With `ns`, the whole name may be a repository at that host. It cannot be if it has three segments at Docker Hub,
    // or repeats the host. Accounts at public registries rarely look like a prefix without a hyphen.
    let Some(host) = ns else { return false };
    let is_impossible =
        rest.split_once('/').is_some_and(|(next, _)| host.is_docker_hub() || next == host.without_port());
    let is_of_mirrors_group = registry.is_some_and(|registry| registry.group == mirror.registry.group);
    let is_unlikely = is_of_mirrors_group && host.is_public() && !prefix.contains('-');
    !is_impossible && !is_unlikely
}

/// Splits `quay.io/team/app` into host and path. As in Docker, the first segment is a host if it contains a dot. A name
/// cannot contain a port, so the host also stands for the port that `ns` names, or for the port of an upstream.
///
/// `None` if the name has no host, has another one than `ns`, or is a name such as `my.team/app` that an upstream owns.
pub fn split_host(
    registry: &RegistryView,
    name: &RepositoryName,
    ns: Option<&Namespace>,
) -> Option<(Namespace, RepositoryName)> {
    let (first, path) = name::split_host(name.as_str())?;
    let (written, path): (Namespace, RepositoryName) = (first.parse().ok()?, path.parse().ok()?);
    let host = match ns {
        Some(ns) if ns.is_same_registry(&written) || ns.without_port().trim_end_matches('.') == first => ns.clone(),
        Some(_) => return None,
        None if registry.has_configured_host(first) => written,
        None if registry.owners(name).next().is_some() => return None,
        None => registry.host_with_port(first, &path).cloned().unwrap_or(written),
    };
    Some((host, path))
}

/// The reverse of [`split_host`]: what a client writes after the registry's prefix to get the repository `full_name`.
///
/// The port is left out. So is the whole host if it would then mean another one, or none. `None` if the upstream is not
/// asked for such a name, so that only mirror requests reach it.
pub fn written_name(registry: &RegistryView, full_name: &str) -> Option<RepositoryName> {
    let (host, path) = full_name.split_once('/')?;
    let host: Namespace = host.parse().ok()?;

    if let Ok(name) = format!("{}/{path}", host.without_port()).parse::<RepositoryName>()
        && split_host(registry, &name, None).is_some_and(|(meant, _)| meant.normalised() == host.normalised())
    {
        return Some(name);
    }

    let (at_host, repository) = registry.for_host(host.as_str(), &path.parse().ok()?)?;
    at_host.upstreams.iter().any(|view| !view.upstream.settings.needs_host()).then_some(repository)
}

/// Reads a name that a person gave as a pull through `registry` would. Also returns the registry that the name selects,
/// if it begins with Roadstead's address and a prefix. A host is taken for that address only if it is neither a
/// well-known registry nor the host of an upstream.
pub fn request_for(
    snapshot: &Snapshot,
    registry: &RegistryView,
    image: ImageReference,
) -> (Option<RegistryId>, ImageRequest) {
    let with_host = |image: &ImageReference| match &image.namespace {
        Some(host) => format!("{host}/{}", image.repository).parse().ok(),
        None => Some(image.repository.clone()),
    };

    let may_be_own = image.namespace.as_ref().is_some_and(|host| {
        let is_served = |view: &RegistryView| view.hosts.keys().any(|served| served.starts_with(host.as_str()));
        !is_public_or_cloud(host) && !snapshot.registries.values().any(|view| is_served(view))
    });
    let image = image
        .with_prefix(|prefix| if may_be_own { snapshot.prefixes.get(prefix).copied() } else { None })
        .unwrap_or(image);

    let reference = Some(image.reference_or_latest());
    let (host, repository) = match with_host(&image) {
        Some(name) => match split_host(registry, &name, None) {
            Some((host, path)) => (Some(host), path),
            None => (None, name),
        },
        // The host has a port.
        None => (image.namespace, image.repository),
    };
    (image.registry, ImageRequest { host, is_to_mirror: false, repository, reference })
}
