//! The decisions of people about single digests. They are part of the configuration, so each gateway has them
//! in memory and they hold while the metadata is unavailable.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use foldhash::HashMap;

use super::hold::Hold;
use super::id::GroupId;
use crate::image::digest::Digest;
use crate::image::full_name::FullName;
use crate::text::Note;
use crate::time::Timestamp;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecisionKind {
    /// The digest is not served.
    Recalled,
    /// The digest is exempt from cooldowns and checks.
    Released,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DigestDecision {
    pub kind: DecisionKind,
    pub digest: Digest,
    /// The group that made the decision. `None` for a recall in all groups. The company's decisions hold in all groups too.
    pub group: Option<GroupId>,
    /// The full name under which the decision holds. `None` for a digest that a person has recalled, which is refused
    /// under every name.
    pub name: Option<FullName>,
    /// The digest that a person has recalled, if this is one of its platforms. See also [`DigestDecision::is_marker`].
    pub cause: Option<Digest>,
    /// For a decision of the company: the only group in which `name` means this repository. Groups name their own
    /// upstreams, so such a name must neither block the images of other groups nor be shown to them. It is the company
    /// itself for a [local](Self::is_local) release.
    pub only_in: Option<GroupId>,
    /// For a digest that a person has recalled: whether each repository in which it is seen gets a [`Hold`].
    pub starts_holds: bool,
    /// Whether some of this recall's holds or platforms could not be stored, because a limit was reached.
    pub is_incomplete: bool,
    /// The principal, such as `token:admin`. Empty if the decision has a `cause`.
    pub author: String,
    pub reason: Option<Note>,
    pub at: Timestamp,
}

/// The decisions and holds that apply in one group, indexed for pulls. Clones share them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DigestDecisions(Option<Arc<Index>>);

#[derive(Debug, Default, PartialEq, Eq)]
struct Index {
    recalls: HashMap<Digest, DigestDecision>,
    by_name: BTreeMap<FullName, Arc<NamedDecisions>>,
    /// When the most recent hold of any repository ended.
    last_hold_end: Option<Timestamp>,
}

/// What applies under one full name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NamedDecisions {
    /// The recalls of platforms.
    pub recalls: HashMap<Digest, DigestDecision>,
    /// By digest, and by whether the release is the company's.
    pub releases: HashMap<(Digest, bool), DigestDecision>,
    /// The earliest first.
    pub holds: Vec<Hold>,
}

/// Whether a decision or hold with this `group` is the company's, so that no other group can lift it.
pub fn is_company(group: Option<GroupId>) -> bool {
    group.is_none_or(|group| group == GroupId::COMPANY)
}

/// Adds a recall. Of several, the company's is kept, because only that one ends the company's pin.
fn add_recall(recalls: &mut HashMap<Digest, DigestDecision>, recall: &DigestDecision) {
    if recalls.get(&recall.digest).is_none_or(|known| is_company(recall.group) || !is_company(known.group)) {
        recalls.insert(recall.digest, recall.clone());
    }
}

impl NamedDecisions {
    /// Adds a release. Of several, the latest is kept, because it lifts the most holds.
    fn add_release(&mut self, release: &DigestDecision) {
        let key = (release.digest, is_company(release.group));
        if self.releases.get(&key).is_none_or(|known| known.at <= release.at) {
            self.releases.insert(key, release.clone());
        }
    }

    /// What applies to an image that has the names of both.
    pub(crate) fn joined(&self, other: &Self) -> Self {
        let mut joined = self.clone();
        for recall in other.recalls.values() {
            add_recall(&mut joined.recalls, recall);
        }
        for release in other.releases.values() {
            joined.add_release(release);
        }
        joined.holds.extend_from_slice(&other.holds);
        joined.holds.sort_by_key(|hold| hold.since);
        joined
    }
}

impl DecisionKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Recalled => "recalled",
            Self::Released => "released",
        }
    }
}

impl DigestDecision {
    /// A decision without an author. The metadata sets its group and its time.
    pub fn new(kind: DecisionKind, digest: Digest) -> Self {
        Self {
            kind,
            digest,
            group: None,
            name: None,
            cause: None,
            only_in: None,
            starts_holds: false,
            is_incomplete: false,
            author: String::new(),
            reason: None,
            at: Timestamp(0),
        }
    }

    /// Whether the row only records that a recalled index has been seen under `name`, so that its platforms are not
    /// decided a second time there.
    pub fn is_marker(&self) -> bool {
        self.cause == Some(self.digest)
    }

    /// Whether this is a release of the company that leaves the other groups as they are.
    pub fn is_local(&self) -> bool {
        self.kind == DecisionKind::Released && self.only_in == Some(GroupId::COMPANY)
    }

    pub fn holds_in(&self, group: GroupId) -> bool {
        self.only_group().is_none_or(|only| only == group)
    }

    /// The one group in which the decision holds. `None` if it holds in all.
    pub fn only_group(&self) -> Option<GroupId> {
        self.only_in.or(self.group.filter(|_| !is_company(self.group)))
    }

    /// Whether this is a recall that applies to an image of `group` with the full name `name`.
    pub fn recalls_in(&self, group: GroupId, name: &str) -> bool {
        self.kind == DecisionKind::Recalled
            && self.holds_in(group)
            && self.name.as_deref().is_none_or(|own| own == name)
    }
}

/// The text that a client gets. It leaves out the author.
impl fmt::Display for DigestDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} was {}", self.digest, self.kind.name())?;
        if let Some(cause) = self.cause {
            write!(f, " with {cause}")?;
        }
        if let Some(reason) = &self.reason {
            write!(f, ": {reason}")?;
        }
        Ok(())
    }
}

impl Index {
    fn named(&mut self, name: &FullName) -> &mut NamedDecisions {
        Arc::make_mut(self.by_name.entry(name.clone()).or_default())
    }
}

impl DigestDecisions {
    /// Indexes all decisions and holds. The returned function selects those of a group.
    pub fn by_group(mut all: Vec<DigestDecision>, mut holds: Vec<Hold>) -> impl Fn(GroupId) -> Self {
        holds.sort_by_key(|hold| hold.since);
        all.retain(|decision| !decision.is_marker());

        // The reason of a recall is stored only with the digest that a person named.
        let named = all.iter().filter(|decision| decision.name.is_none());
        let reasons: BTreeMap<_, _> =
            named.map(|recall| ((recall.group, recall.digest), recall.reason.clone())).collect();
        let mut lists = BTreeMap::<_, Vec<_>>::new();
        for mut decision in all {
            if let Some(cause) = decision.cause {
                decision.reason = reasons.get(&(decision.group, cause)).cloned().flatten();
            }
            lists.entry(decision.only_group()).or_default().push(decision);
        }

        for hold in &holds {
            lists.entry(hold.only_group()).or_default();
            for pin in &hold.former_pins {
                lists.entry(Some(pin.group)).or_default();
            }
        }

        let holds_of = |group| {
            let covering = holds.iter().filter(move |hold| hold.only_group().is_none_or(|only| Some(only) == group));
            covering.map(move |hold| hold.seen_by(group))
        };
        let common = lists.remove(&None).unwrap_or_default();
        let own: BTreeMap<_, _> = lists
            .iter()
            .map(|(group, list)| (*group, Self::new(common.iter().chain(list), holds_of(*group))))
            .collect();
        let common = Self::new(common.iter(), holds_of(None));
        move |group| own.get(&Some(group)).unwrap_or(&common).clone()
    }

    fn new<'a>(decisions: impl Iterator<Item = &'a DigestDecision>, holds: impl Iterator<Item = Hold>) -> Self {
        let mut index = Index::default();
        for decision in decisions {
            match (decision.kind, &decision.name) {
                (DecisionKind::Recalled, None) => add_recall(&mut index.recalls, decision),
                (DecisionKind::Recalled, Some(name)) => add_recall(&mut index.named(name).recalls, decision),
                (DecisionKind::Released, Some(name)) => index.named(name).add_release(decision),
                (DecisionKind::Released, None) => {}
            }
        }
        for hold in holds {
            index.last_hold_end = index.last_hold_end.max(hold.ended_at);
            index.named(&hold.name).holds.push(hold);
        }

        let is_empty = index.recalls.is_empty() && index.by_name.is_empty();
        Self((!is_empty).then(|| Arc::new(index)))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether any digest is recalled. The recalls of platforms exist only together with that of their index.
    pub(crate) fn has_recalls(&self) -> bool {
        self.0.as_ref().is_some_and(|index| !index.recalls.is_empty())
    }

    /// Whether anything applies only under one name.
    pub(crate) fn has_names(&self) -> bool {
        self.0.as_ref().is_some_and(|index| !index.by_name.is_empty())
    }

    /// The recalls of the digests that people have named, without those of their platforms, in no particular order.
    pub fn recalled_digests(&self) -> impl Iterator<Item = &DigestDecision> {
        self.0.iter().flat_map(|index| index.recalls.values())
    }

    /// All holds, including those that have ended, sorted by name and then by their start.
    pub fn holds(&self) -> impl Iterator<Item = &Hold> {
        let names = self.0.iter().flat_map(|index| index.by_name.values());
        names.flat_map(|named| &named.holds)
    }

    /// The holds that nobody has ended, in the same order.
    pub fn open_holds(&self) -> impl Iterator<Item = &Hold> {
        self.holds().filter(|hold| hold.is_open())
    }

    /// Whether a hold of a repository has ended after the time `at`. `name` is called only if some hold has.
    pub fn has_hold_ended_after(&self, at: Timestamp, name: impl FnOnce() -> FullName) -> bool {
        let Some(index) = self.0.as_ref().filter(|index| index.last_hold_end > Some(at)) else { return false };
        index.by_name.get(&name()).is_some_and(|named| named.holds.iter().any(|hold| hold.ended_at > Some(at)))
    }

    /// The recall of a digest that a person has named.
    pub fn recall(&self, digest: &Digest) -> Option<&DigestDecision> {
        self.0.as_ref()?.recalls.get(digest)
    }

    pub(crate) fn of_name(&self, name: &FullName) -> Option<Arc<NamedDecisions>> {
        self.0.as_ref()?.by_name.get(name).cloned()
    }
}
