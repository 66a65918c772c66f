//! Warns of dependency confusion, for `--check-config` and the list of what needs attention. If a private upstream is
//! tried before a public one, a pull that the private upstream cannot answer may get a public image of the same name.
//! The `owns` setting prevents this by reserving image names for one upstream.

use roadstead_proto::configuration::upstream::UpstreamUrl;

/// The properties of an upstream that decide whether its position in a registry risks dependency confusion.
pub struct OrderedUpstream<'a> {
    pub name: &'a str,
    pub url: UpstreamUrl,
    pub has_credentials: bool,
    /// Whether certain image names are reserved for this upstream. That is the case if it has `owns` patterns, or if it
    /// serves only names that begin with its own host, such as `quay.io/…`.
    pub owns_names: bool,
    pub is_hardened: bool,
}

impl OrderedUpstream<'_> {
    fn is_well_known(&self) -> bool {
        self.url.is_docker_hub() || self.url.namespace().is_some_and(|host| host.is_public())
    }

    fn is_more_private_than(&self, later: &Self) -> bool {
        // Credentials suggest a private upstream, except at Docker Hub, where most accounts only raise the rate limit.
        if self.has_credentials && !self.url.is_docker_hub() {
            return later.is_well_known() || !later.has_credentials;
        }
        !self.is_well_known() && later.is_well_known()
    }
}

pub struct OrderWarning {
    pub risk: String,
    pub remedy: &'static str,
}

/// Returns the dependency confusion warnings for one registry. `upstreams` must be in the order in which a pull tries
/// them.
pub fn warnings<'a>(upstreams: impl Iterator<Item = OrderedUpstream<'a>>) -> Vec<OrderWarning> {
    let asked_for_all: Vec<_> = upstreams.filter(|upstream| !upstream.owns_names).collect();

    let mut warnings = Vec::new();
    for (index, private) in asked_for_all.iter().enumerate() {
        let later_upstreams = &asked_for_all[index + 1..];
        let Some(public) = later_upstreams.iter().find(|later| private.is_more_private_than(later)) else { continue };

        let public = public.name;
        let remedy = if private.is_hardened {
            "set its `owns` to `*` (--owns '*') if its images have one-word names such as python; library/python \
             then stays public"
        } else {
            "list its images in `owns`, for example with --owns 'my-team/**'"
        };
        let risk = format!(
            "upstream `{}` looks private and is asked before `{public}` for every image, so an outage there can \
             block public images, and public images can take over its names",
            private.name
        );
        warnings.push(OrderWarning { risk, remedy });
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_private_upstream_without_owned_names_before_a_public_one_is_reported() {
        let upstream = |(name, has_credentials, owns_names)| {
            let url = format!("https://{name}").parse().unwrap();
            OrderedUpstream { name, url, has_credentials, owns_names, is_hardened: false }
        };
        let hub = ("docker.io", true, false);
        for (order, count) in [
            ([("a.example", true, false), ("b.example", false, false)], 1),
            ([("a.example", false, false), hub], 1),
            ([("ghcr.io", true, false), hub], 1),
            ([("a.example", true, true), hub], 0),
            ([hub, ("quay.io", false, false)], 0),
            ([("a.example", true, false), ("b.example", true, false)], 0),
        ] {
            assert_eq!(warnings(order.into_iter().map(upstream)).len(), count, "{order:?}");
        }
    }
}
