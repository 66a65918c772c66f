//! How logs, metrics and commands name registries, upstreams and tokens.

use std::collections::HashMap;
use std::fmt;

/// The name under which a registry, upstream or token is displayed: `hub`, or `team-a/hub` if another group has an
/// object of this name too.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Label {
    /// The path of the group that the registry, upstream or token belongs to.
    pub group: String,
    /// The object's name, made unique within its group. If several objects of a group share a name, each gets its ID
    /// appended: `hub#7`.
    pub name: String,
    /// Whether another group has an object of this name.
    pub needs_group: bool,
}

impl Label {
    /// The labels of objects of one kind, by ID. Each object is given as its ID, the path of its group, and its name.
    pub fn of_all(objects: &[(u64, &str, &str)]) -> HashMap<u64, Self> {
        let mut in_all: HashMap<&str, usize> = HashMap::new();
        let mut in_group: HashMap<(&str, &str), usize> = HashMap::new();
        for &(_, group, name) in objects {
            *in_all.entry(name).or_default() += 1;
            *in_group.entry((group, name)).or_default() += 1;
        }

        objects
            .iter()
            .map(|&(id, group, name)| {
                let count = in_group[&(group, name)];
                let needs_group = in_all[name] > count;
                let name = if count > 1 { format!("{name}#{id}") } else { name.to_owned() };
                (id, Self { group: group.to_owned(), name, needs_group })
            })
            .collect()
    }

    /// The label in the form `group/name`. Unlike the `Display` form, it does not change when another group creates an
    /// object of the same name.
    pub fn with_group(&self) -> String {
        format!("{}/{}", self.group, self.name)
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.needs_group { f.write_str(&self.with_group()) } else { f.write_str(&self.name) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_repeats_gets_its_group_or_its_id() {
        let objects = [(1, "a", "hub"), (2, "b", "hub"), (3, "a", "quay"), (4, "b", "inner"), (5, "b", "inner")];
        let labels = Label::of_all(&objects);
        assert_eq!(objects.map(|(id, ..)| labels[&id].to_string()), ["a/hub", "b/hub", "quay", "inner#4", "inner#5"]);
    }
}
