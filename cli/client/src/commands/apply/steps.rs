//! The steps of a plan and their descriptions.

use std::fmt;

use roadstead_api::{FullRegistryFields, FullUpstream, RegistryFields, UpstreamSpec};

/// An existing object, or the index in the file of one that an earlier step creates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Ref {
    Known(u64),
    New(usize),
}

#[derive(Debug, PartialEq)]
pub(super) enum Action {
    /// Creates the registry at this index of the file.
    CreateRegistry {
        index: usize,
    },
    /// Empty fields are not sent.
    UpdateRegistry {
        id: u64,
        fields: RegistryFields,
        further: FullRegistryFields,
    },
    /// Creates the upstream at this index of the file, as the last one of a registry.
    CreateUpstream {
        index: usize,
        registry: Ref,
    },
    UpdateUpstream {
        id: u64,
        fields: Box<UpstreamSpec>,
        /// Also sends the credentials of the upstream at this index of the file.
        credentials_of: Option<usize>,
    },
    Link {
        registry: Ref,
        upstream: Ref,
        /// Whether clients without a token may pull from it, although it belongs to another group.
        open_shared_upstreams: bool,
    },
    /// Positions start at 1.
    Move {
        registry: Ref,
        upstream: Ref,
        position: usize,
    },
    Unlink {
        link: u64,
    },
    DeleteRegistry {
        id: u64,
    },
    DeleteUpstream {
        id: u64,
    },
}

/// An action and its description.
#[derive(Debug, PartialEq)]
pub(crate) struct Step {
    pub(super) action: Action,
    pub(super) lines: Vec<String>,
}

/// Steps in the order of execution.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Plan(pub(super) Vec<Step>);

impl Plan {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn deletions(&self) -> usize {
        let deletes =
            |step: &&Step| matches!(step.action, Action::DeleteRegistry { .. } | Action::DeleteUpstream { .. });
        self.0.iter().filter(deletes).count()
    }

    pub(crate) fn creates_registries(&self) -> bool {
        self.0.iter().any(|step| matches!(step.action, Action::CreateRegistry { .. }))
    }

    pub(crate) fn steps(&self) -> usize {
        self.0.len()
    }

    /// One line for each step.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.lines_after(0)
    }

    /// The lines without the first `done` steps.
    pub(crate) fn lines_after(&self, done: usize) -> impl Iterator<Item = &str> {
        self.0.iter().skip(done).flat_map(|step| step.lines.iter().map(String::as_str))
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines().try_for_each(|line| writeln!(f, "{line}"))
    }
}

/// Orders updates so that an upstream gives up an address before another one takes it: the server rejects two upstreams
/// with one address. In a cycle no order works, and the server reports it.
pub(super) fn order_address_changes(steps: Vec<Step>, current: &[FullUpstream]) -> Vec<Step> {
    /// The upstream whose address changes, and its new address.
    fn moves(step: &Step) -> Option<(u64, &str)> {
        let Action::UpdateUpstream { id, fields, .. } = &step.action else { return None };
        Some((*id, fields.common.connection.url.as_deref()?))
    }
    let (mut moving, mut ordered): (Vec<Step>, Vec<Step>) = steps.into_iter().partition(|step| moves(step).is_some());
    while !moving.is_empty() {
        let is_at = |id: u64, url: &str| current.iter().any(|one| one.common.id == id && one.common.url == url);
        let is_free = |step: &Step| {
            moves(step).is_none_or(|(_, url)| !moving.iter().filter_map(moves).any(|(other, _)| is_at(other, url)))
        };
        let next = moving.iter().position(is_free).unwrap_or(0);
        ordered.push(moving.remove(next));
    }
    ordered
}
