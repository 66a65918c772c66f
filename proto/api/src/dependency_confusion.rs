//! Warns of dependency confusion, for `--check-config` and the list of what needs attention.
//!
//! A repository stays with the host that has served it, but its first pull searches the upstreams in order. That is a
//! risk if they include both a public registry and one with private names. The `owns` setting prevents it.

use roadstead_proto::configuration::upstream::UpstreamSettings;

/// An upstream in the lookup order of a registry.
pub struct OrderedUpstream<'a> {
    pub settings: &'a UpstreamSettings,
    /// Whether it has an account, as far as the reader of the warning may know.
    pub has_account: bool,
}

impl OrderedUpstream<'_> {
    fn has_private_names(&self) -> bool {
        self.has_account || !self.settings.is_public()
    }
}

pub struct OrderWarning {
    pub risk: String,
    pub remedy: &'static str,
}

/// Returns the dependency confusion warnings for one registry. `upstreams` must be in the order in which a pull tries
/// them.
pub fn warnings<'a>(upstreams: impl Iterator<Item = OrderedUpstream<'a>>) -> Vec<OrderWarning> {
    let searched: Vec<_> = upstreams.filter(|upstream| upstream.settings.is_searched()).collect();

    let mut warnings = Vec::new();
    for (position, private) in searched.iter().enumerate().filter(|(_, upstream)| upstream.has_private_names()) {
        let host = private.settings.host();
        let is_other_public = |other: &OrderedUpstream<'_>| other.settings.is_public() && other.settings.host() != host;
        let Some(public_position) = searched.iter().position(is_other_public) else { continue };

        let (name, public) = (&private.settings.name, &searched[public_position].settings.name);
        let risk = if public_position < position {
            format!(
                "upstream `{name}` looks private and is asked after `{public}`, which learns each of its names on the \
                 first pull, and keeps those that a stranger has already published there"
            )
        } else {
            format!(
                "upstream `{name}` looks private and is asked before `{public}` for every new name, so an outage there \
                 can block the first pull of a public image, and a name that it does not have yet can come from \
                 `{public}`"
            )
        };
        let remedy = if private.settings.hardened {
            "set its `owns` to `*` (--owns '*') if its images have one-word names such as python; library/python \
             then stays public"
        } else {
            "list its images in `owns`, for example with --owns 'my-team/**'"
        };
        warnings.push(OrderWarning { risk, remedy });
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each upstream is a host, optionally followed by `account` or `host-only`.
    fn risks(order: [&str; 2]) -> Vec<String> {
        let settings = order.map(|text| {
            let host = text.split(' ').next().unwrap();
            let settings = UpstreamSettings::new(host, format!("https://{host}").parse().unwrap());
            UpstreamSettings { host_only: text.ends_with("host-only"), ..settings }
        });
        let upstreams = settings.iter().zip(order);
        let upstreams =
            upstreams.map(|(settings, text)| OrderedUpstream { settings, has_account: text.contains("account") });
        warnings(upstreams).into_iter().map(|warning| warning.risk).collect()
    }

    #[test]
    fn private_names_that_are_searched_together_with_a_public_registry_are_reported() {
        for (order, expected) in [
            (["a.example", "docker.io"], Some("is asked before `docker.io`")),
            (["ghcr.io account", "docker.io"], Some("is asked before `docker.io`")),
            (["docker.io", "a.example"], Some("is asked after `docker.io`")),
            (["a.example host-only", "docker.io"], None),
            (["docker.io", "quay.io"], None),
            (["docker.io account", "docker.io"], None),
            (["a.example account", "b.example"], None),
        ] {
            let risks = risks(order);

            assert_eq!(risks.len(), usize::from(expected.is_some()), "{order:?}: {risks:?}");
            assert!(risks.iter().all(|risk| risk.contains(expected.unwrap())), "{risks:?}");
        }
    }
}
