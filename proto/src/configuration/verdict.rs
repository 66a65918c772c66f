//! Verdicts: statements about a digest that decide whether it is served. They are part of the configuration, so that
//! each gateway has them in memory, and they hold while the metadata is unavailable.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use foldhash::HashMap;

use super::check_name::CheckName;
use super::id::GroupId;
use crate::image::digest::Digest;
use crate::text::Note;
use crate::time::Timestamp;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VerdictKind {
    /// A person has stopped the digest. It is served under no name.
    Recalled,
    /// A person lets the digest pass cooldowns and checks.
    Released,
    /// The upstream deleted the digest while a cooldown held it. It is not served.
    Withdrawn,
    /// The digest has passed a check. A later failure does not change that.
    Passed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub kind: VerdictKind,
    pub digest: Digest,
    /// `None` for a recall in all groups.
    pub group: Option<GroupId>,
    /// The full name under which the verdict holds. `None` for a recall. Otherwise any publisher could get the digest
    /// of another one withdrawn, by tagging and deleting a copy.
    pub name: Option<String>,
    /// The digest that a person has recalled, if this one is a platform of it, or an index with a recalled platform.
    pub cause: Option<Digest>,
    /// The principal, such as `token:admin`. Empty for a withdrawal, and if the verdict has a `cause`.
    pub author: String,
    pub reason: Option<Note>,
    pub at: Timestamp,
    /// The check that was passed.
    pub check: Option<CheckName>,
}

/// The verdicts that hold in one group, indexed for pulls. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Verdicts(Option<Arc<Index>>);

#[derive(Debug)]
struct Index {
    recalls: HashMap<Digest, Verdict>,
    by_name: BTreeMap<String, Arc<NamedVerdicts>>,
    of_all_groups: Verdicts,
}

/// The verdicts that hold under one full name.
#[derive(Debug, Clone, Default)]
pub(crate) struct NamedVerdicts {
    /// Releases and withdrawals.
    pub(crate) decisions: HashMap<Digest, Verdict>,
    pub(crate) passes: HashMap<Digest, Vec<CheckName>>,
}

impl VerdictKind {
    /// Whether it keeps a digest from being served.
    pub fn blocks(self) -> bool {
        matches!(self, Self::Recalled | Self::Withdrawn)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Recalled => "recalled",
            Self::Released => "released",
            Self::Withdrawn => "withdrawn",
            Self::Passed => "passed",
        }
    }
}

impl Verdict {
    /// A verdict without an author. The metadata sets its group and its time.
    pub fn new(kind: VerdictKind, digest: Digest) -> Self {
        Self {
            kind,
            digest,
            group: None,
            name: None,
            cause: None,
            author: String::new(),
            reason: None,
            at: Timestamp(0),
            check: None,
        }
    }
}

/// The text that a client gets. It leaves out the author.
impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} was {}", self.digest, self.kind.name())?;
        if self.kind == VerdictKind::Withdrawn {
            f.write_str(": its upstream deleted it during the cooldown")?;
        }
        if let Some(cause) = self.cause {
            write!(f, " with {cause}")?;
        }
        if let Some(reason) = &self.reason {
            write!(f, ": {reason}")?;
        }
        Ok(())
    }
}

impl Verdicts {
    /// Indexes all verdicts. The returned function selects those of a group.
    pub fn by_group(all: Vec<Verdict>) -> impl Fn(GroupId) -> Self {
        let mut lists = BTreeMap::<_, Vec<_>>::new();
        for verdict in all {
            lists.entry(verdict.group).or_default().push(verdict);
        }

        let common = lists.remove(&None).map(|list| Self::new(list, Self::default())).unwrap_or_default();
        let own: BTreeMap<_, _> =
            lists.into_iter().map(|(group, list)| (group, Self::new(list, common.clone()))).collect();
        move |group| own.get(&Some(group)).unwrap_or(&common).clone()
    }

    fn new(list: Vec<Verdict>, of_all_groups: Self) -> Self {
        let mut recalls = HashMap::default();
        let mut by_name = BTreeMap::<String, Arc<NamedVerdicts>>::new();
        let reasons: BTreeMap<_, _> = list
            .iter()
            .filter(|verdict| verdict.name.is_none())
            .filter_map(|verdict| Some((verdict.digest, verdict.reason.clone()?)))
            .collect();

        for mut verdict in list {
            // The reason is stored only once.
            if let Some(cause) = verdict.cause {
                verdict.reason = reasons.get(&cause).cloned();
            }

            let named = verdict.name.clone().map(|name| Arc::make_mut(by_name.entry(name).or_default()));
            let index = match (named, &verdict.check) {
                (Some(named), Some(check)) => {
                    named.passes.entry(verdict.digest).or_default().push(check.clone());
                    continue;
                }
                (Some(named), None) => &mut named.decisions,
                (None, _) => &mut recalls,
            };

            // A person's own recall of a digest says more than one that follows from another digest.
            if verdict.cause.is_none() || !index.contains_key(&verdict.digest) {
                index.insert(verdict.digest, verdict);
            }
        }

        Self(Some(Arc::new(Index { recalls, by_name, of_all_groups })))
    }

    #[must_use]
    pub fn without_recalls(&self) -> Self {
        let by_name = self.0.iter().flat_map(|index| index.by_name.clone()).collect();
        Self(Some(Arc::new(Index { recalls: HashMap::default(), by_name, of_all_groups: Self::default() })))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether any verdict holds only under one name.
    pub(crate) fn has_names(&self) -> bool {
        self.0.as_ref().is_some_and(|index| !index.by_name.is_empty())
    }

    pub fn recall(&self, digest: &Digest) -> Option<&Verdict> {
        let index = self.0.as_ref()?;
        index.recalls.get(digest).or_else(|| index.of_all_groups.recall(digest))
    }

    pub(crate) fn of_name(&self, name: &str) -> Option<Arc<NamedVerdicts>> {
        self.0.as_ref()?.by_name.get(name).cloned()
    }
}
