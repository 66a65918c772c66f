//! Which upstream serves the registry that a client names by `?ns=` (containerd, and Docker since version 29).

use std::collections::HashMap;

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::namespace::Namespace;

/// Maps each registry host, such as `docker.io`, to the upstream that serves it.
///
/// The upstreams of `group` are preferred. They match a host by their setting `stands_for`, else by their name, else by
/// their URL. Upstreams of other groups match only by `stands_for` or URL, and the caller must convert them with
/// [`Upstream::used_by`] first. If several upstreams match equally well, the first in `upstreams` wins.
pub fn by_namespace<'a>(
    group: GroupId,
    upstreams: impl Iterator<Item = &'a Upstream> + Clone,
) -> HashMap<Namespace, &'a Upstream> {
    let own = upstreams.clone().filter(|upstream| upstream.group == group);
    let declared = own.clone().map(|upstream| (upstream.settings.stands_for.clone(), upstream));
    let named = own.clone().map(|upstream| (Namespace::host(&upstream.settings.name).ok(), upstream));
    let addressed = own.chain(upstreams).flat_map(|upstream| {
        [(upstream.settings.stands_for.clone(), upstream), (upstream.settings.url.namespace(), upstream)]
    });
    let mut by_namespace = HashMap::new();
    for (namespace, upstream) in declared.chain(named).chain(addressed) {
        for alias in namespace.into_iter().flat_map(Namespace::aliases) {
            by_namespace.entry(alias).or_insert(upstream);
        }
    }
    by_namespace
}

#[cfg(test)]
mod tests {
    use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
    use roadstead_proto::configuration::upstream::UpstreamSettings;
    use roadstead_proto::epoch::Epoch;
    use roadstead_proto::time::Timestamp;

    use super::*;

    fn upstream(id: u64, name: &str, url: &str) -> Upstream {
        Upstream {
            id: UpstreamId(id),
            group: GroupId(1),
            settings: UpstreamSettings::new(name, url.parse().unwrap()),
            epoch: Epoch(1),
            created_at: Timestamp(0),
            updated_at: Timestamp(0),
        }
    }

    #[test]
    fn namespaces_are_mapped_to_upstreams() {
        let upstreams = [
            upstream(1, "mirror", "https://registry.example:5000"),
            upstream(2, "again", "https://registry.example:5000"),
            upstream(3, "docker-hub", "https://registry-1.docker.io"),
            upstream(4, "ghcr.io", "http://127.0.0.1:9"),
            upstream(5, "below", "https://harbor.example/v2/proxy"),
            upstream(6, "based", "https://nexus.example/docker"),
        ];
        let found = by_namespace(GroupId(1), upstreams.iter());
        let upstream_of = |name: &str| found.get(&name.parse().unwrap()).map(|upstream| upstream.id.0);
        assert_eq!(upstream_of("registry.example:5000"), Some(1));
        assert_eq!(
            (upstream_of("docker.io"), upstream_of("index.docker.io"), upstream_of("registry-1.docker.io")),
            (Some(3), Some(3), Some(3))
        );
        assert_eq!((upstream_of("ghcr.io"), upstream_of("127.0.0.1:9")), (Some(4), Some(4)));
        // An upstream with a path in its URL does not serve the namespace of its host.
        assert_eq!((upstream_of("harbor.example"), upstream_of("nexus.example")), (None, None));
        assert_eq!(
            (upstream_of("registry.example"), upstream_of("mirror"), upstream_of("quay.io")),
            (None, None, None)
        );
    }

    #[test]
    fn an_upstream_with_the_name_comes_before_one_with_the_address() {
        let upstreams =
            [upstream(1, "hub", "https://registry-1.docker.io"), upstream(2, "docker.io", "https://mirror.example")];
        let found = by_namespace(GroupId(1), upstreams.iter());
        assert_eq!(found[&"docker.io".parse().unwrap()].id, UpstreamId(2));
    }

    #[test]
    fn an_upstream_that_stands_for_a_registry_comes_first() {
        let mut mirror = upstream(2, "mirror", "https://harbor.example/v2/hub");
        mirror.settings.stands_for = Some(Namespace::docker_hub());
        let upstreams = [upstream(1, "docker.io", "https://registry-1.docker.io"), mirror];
        let found = by_namespace(GroupId(1), upstreams.iter());
        assert_eq!(found[&"index.docker.io".parse().unwrap()].id, UpstreamId(2));
        let in_another_group = by_namespace(GroupId(2), upstreams.iter());
        assert_eq!(in_another_group[&Namespace::docker_hub()].id, UpstreamId(1), "the lookup order decides");
    }

    #[test]
    fn an_upstream_of_the_group_comes_before_one_of_another_group() {
        let mut shared = Upstream { group: GroupId(2), ..upstream(1, "shared", "https://shared.example") };
        shared.settings.stands_for = "private.example".parse().ok();
        let upstreams = [shared, upstream(2, "private", "https://private.example")];
        assert_eq!(by_namespace(GroupId(1), upstreams.iter())[&"private.example".parse().unwrap()].id, UpstreamId(2));
    }
}
