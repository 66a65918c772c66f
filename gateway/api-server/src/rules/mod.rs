//! Checks a rule of a group before it is added.

pub(crate) mod admission_changes;
pub(crate) mod company;
pub(crate) mod completion;
pub(crate) mod direct_pulls;
pub(crate) mod lint;
pub(crate) mod team_case;
pub(crate) mod trial;

use roadstead_proto::text::list;

/// The most groups that a message names.
const NAMED_GROUPS_MAX: usize = 3;

/// Words such as ``the groups `a`, `b`, `c` and 37 more``.
pub(crate) fn group_names(paths: &[&str]) -> String {
    let mut names: Vec<_> = paths.iter().take(NAMED_GROUPS_MAX).map(|path| format!("`{path}`")).collect();
    if paths.len() > NAMED_GROUPS_MAX {
        names.push(format!("{} more", paths.len() - NAMED_GROUPS_MAX));
    }
    format!("the {} {}", if paths.len() == 1 { "group" } else { "groups" }, list(&names))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_groups_stays_short() {
        assert_eq!(group_names(&["a"]), "the group `a`");
        assert_eq!(group_names(&["a", "b", "c"]), "the groups `a`, `b` and `c`");
        assert_eq!(group_names(&["a"; 40]), "the groups `a`, `a`, `a` and 37 more");
    }
}
