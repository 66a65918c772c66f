//! Finds the changes after which the first pull of a name shows it to another public registry.
//!
//! A name has no source until it has been served, so its first pull searches the upstreams in order. Whoever has
//! published the name at an earlier one keeps it.

use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_proto::image::name::RepositoryName;

use super::plans::{Asked, Plans, WrittenName};

/// A name that no filter or pattern of owned names is likely to single out.
const ANY_NAME: &str = "x/x";

pub(super) fn hazards(plans: &Plans) -> Vec<Hazard> {
    let name: RepositoryName = ANY_NAME.parse().expect("the name is valid");
    let [before, after] = plans.asked(&WrittenName::Searched(name.clone()), None, [None; 2]);

    let mut changes = Vec::new();
    for (position, public) in after.iter().enumerate().filter(|(_, asked)| asked.settings().is_public()) {
        let Some(old_position) = before.iter().position(|asked| asked.has_host_of(public)) else {
            changes.push(format!(
                "names without a host would be looked up at `{}`, where anyone can register them; set `host_only` or \
                 `owns` on that upstream to limit this",
                public.name()
            ));
            continue;
        };

        let is_newly_behind = |later: &&Asked| {
            let was_behind = before[old_position..].iter().any(|asked| asked.has_host_of(later));
            later.settings().keeps_private(&name) && !was_behind
        };
        if let Some(private) = after[position + 1..].iter().find(is_newly_behind) {
            changes.push(format!(
                "the first pull of each name of `{private}` would show it to `{}`, where a stranger may have published \
                 it; list the names in the `owns` setting of `{private}` to prevent this",
                public.name(),
                private = private.name()
            ));
        }
    }

    changes.iter().map(|change| plans.hazard(HazardKind::SourceChanged, change)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::sample::{assert_one_with, plans};
    use super::*;

    #[test]
    fn a_public_registry_that_learns_more_names_is_a_hazard() {
        for (before, after, expected) in [
            ("1 quay.io host-only", "1 quay.io", Some("where anyone can register them")),
            ("1 a.example", "1 a.example, 2 docker.io", Some("where anyone can register them")),
            ("1 docker.io", "1 docker.io, 2 a.example", Some("each name of `a.example` would show it to `docker.io`")),
            ("1 a.example, 2 docker.io", "2 docker.io, 1 a.example", Some("each name of `a.example`")),
            ("1 docker.io", "1 docker.io, 2 a.example host-only", None),
            ("1 docker.io", "1 docker.io, 2 a.example team/**", None),
            ("1 docker.io", "2 docker.io", None),
            ("1 docker.io, 2 a.example", "1 docker.io, 3 a.example", None),
            ("1 b.example", "1 b.example, 2 a.example", None),
        ] {
            assert_one_with(&hazards(&plans(before, after)), expected, after);
        }
    }
}
