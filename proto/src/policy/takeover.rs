//! Decides for a name that has passed from one upstream, or candidate, to another.
//!
//! Until an image of the *successor* has outlasted the cooldowns of the name, it is judged like any new image of the tag.
//! While it is refused, clients get what the *predecessor's* rules select from the predecessor's history.

use std::sync::Arc;

use super::evidence::{Evidence, Lookup, ManifestTraits, StoredEvidence};
use super::image_rules::ImageRules;
use super::status::{TagState, TagStatus};
use crate::configuration::rule::GroupRule;
use crate::image::digest::Digest;
use crate::image::name::{Reference, Tag};
use crate::image::tag_history::SeenDigest;
use crate::records::checks::CheckRun;
use crate::records::facts::DigestFacts;
use crate::time::Timestamp;

/// A tag at the upstream that has taken a name over.
#[derive(Debug, Clone, Copy)]
pub struct Successor<'a> {
    pub rules: &'a ImageRules,
    pub evidence: &'a StoredEvidence,
    /// The check runs of the first digest in its history.
    pub newest_runs: &'a [CheckRun],
}

/// The evidence about a successor, which knows its predecessor.
struct AfterTakeover<'a> {
    stored: &'a StoredEvidence,
    predecessor: &'a ImageRules,
}

/// Whether a tag's predecessor still counts, because no digest of `history` has outlasted the longest cooldown of `rules`.
/// These are the rules for the images that the name can mean. A cooldown does not run out during a hold.
pub fn is_on_probation<'a>(history: &[SeenDigest], rules: impl IntoIterator<Item = &'a ImageRules>) -> bool {
    let (mut delay, mut held_since) = (None, Timestamp(u64::MAX));
    for rules in rules {
        delay = delay.max(rules.longest_cooldown());
        held_since = rules.open_hold().map_or(held_since, |hold| hold.since.min(held_since));
    }

    let Some(delay) = delay else { return false };
    let is_young = |seen: &SeenDigest| seen.last_seen_at.min(held_since) < seen.first_seen_at.after(delay);
    !history.is_empty() && history.iter().all(is_young)
}

impl ImageRules {
    /// The cooldowns of a tag. A name that has been taken over stays under those of its previous image.
    pub(super) fn cooldowns_of_name<'a>(
        &'a self,
        tag: &Tag,
        evidence: &dyn Evidence<'a>,
    ) -> Result<Vec<&'a GroupRule>, Lookup> {
        self.with_previous_cooldowns(self.cooldowns(tag).collect(), tag, evidence)
    }

    /// Adds the previous image's cooldown of the company, and that of the group, where `cooldowns` has none of theirs.
    pub(super) fn with_previous_cooldowns<'a>(
        &'a self,
        mut cooldowns: Vec<&'a GroupRule>,
        tag: &Tag,
        evidence: &dyn Evidence<'a>,
    ) -> Result<Vec<&'a GroupRule>, Lookup> {
        let lacks = |is_inherited| cooldowns.iter().all(|entry| entry.is_inherited != is_inherited);
        let (lacks_own, lacks_inherited) = (lacks(false), self.policy.inherited_rules().is_some() && lacks(true));
        if (lacks_own || lacks_inherited)
            && let Some(previous) = evidence.predecessor()?
        {
            let is_lacking = |entry: &&GroupRule| if entry.is_inherited { lacks_inherited } else { lacks_own };
            cooldowns.extend(previous.cooldowns(tag).filter(is_lacking));
        }
        Ok(cooldowns)
    }

    /// The status of a name that `successor` is taking over from the image with these rules and this `evidence`. Its
    /// newest digest is the successor's. `None` if the successor is served or denied, so that nothing is held.
    pub fn status_of_takeover(
        &self,
        tag: &Tag,
        evidence: &StoredEvidence,
        successor: Successor<'_>,
    ) -> Option<TagStatus> {
        if !is_on_probation(successor.evidence.history(), [self, successor.rules]) || self.denial(Some(tag)).is_some() {
            return None;
        }

        let after_takeover = AfterTakeover { stored: successor.evidence, predecessor: self };
        let status = successor.rules.status(tag, &after_takeover, successor.newest_runs)?;
        let is_held = status.served.is_none() && status.state != TagState::Denied;
        is_held.then(|| TagStatus { served: self.decide(&Reference::Tag(tag.clone()), evidence).digest(), ..status })
    }
}

impl<'a> Evidence<'a> for AfterTakeover<'a> {
    fn history(&self) -> &[SeenDigest] {
        self.stored.history()
    }

    fn has_whole_history(&self) -> bool {
        self.stored.has_whole_history()
    }

    fn facts(&self, digest: Digest) -> Result<Arc<DigestFacts>, Lookup> {
        self.stored.facts(digest)
    }

    fn manifest(&self, digest: Digest) -> Result<Arc<ManifestTraits>, Lookup> {
        self.stored.manifest(digest)
    }

    fn indexes(&self, digest: Digest) -> Vec<Digest> {
        self.stored.indexes(digest)
    }

    fn tag(&self, digest: Digest) -> Option<Tag> {
        self.stored.tag(digest)
    }

    fn is_confirmed(&self, digest: Digest) -> Result<bool, Lookup> {
        self.stored.is_confirmed(digest)
    }

    fn predecessor(&self) -> Result<Option<&'a ImageRules>, Lookup> {
        Ok(Some(self.predecessor))
    }

    fn is_unavailable(&self, digest: Digest) -> bool {
        self.stored.is_unavailable(digest)
    }

    fn is_preview(&self) -> bool {
        self.stored.is_preview()
    }
}
