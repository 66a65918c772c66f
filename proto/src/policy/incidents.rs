//! Holds the images that a tag gets after its newest image was recalled, because the attacker may still control the account.
//!
//! An incident is not stored. It follows from the tag's history and the verdicts, so it ends when the recall is undone.
//! Images are ordered by when they were first seen, which a publisher cannot change by moving the tag back and forth.

use super::matching_rules::ImageRules;
use crate::configuration::verdict::Verdict;
use crate::image::digest::Digest;
use crate::image::tag_history::SeenDigest;
use crate::time::Timestamp;

/// A recalled image of a tag that has an earlier image to fall back to.
struct Incident<'a> {
    recall: &'a Verdict,
    /// Images that were first seen after this time are held.
    began_at: Timestamp,
    end: End,
}

enum End {
    Open,
    /// The tag had already moved on to this digest when the recall was made, so nothing is held.
    Superseded(Digest),
    /// A person has accepted this later digest. Images that appear after `at` are not held.
    Accepted {
        digest: Digest,
        at: Timestamp,
    },
}

impl ImageRules {
    /// The recall because of which the tag with this `history` gets `seen` only once a person has accepted it.
    pub fn awaited_acceptance(&self, seen: &SeenDigest, history: &[SeenDigest]) -> Option<&Verdict> {
        if !self.has_recalls() || self.verdict_on(seen.digest).is_some() {
            return None;
        }

        let holds = |incident: &Incident<'_>| {
            let has_ended = match incident.end {
                End::Open => false,
                End::Superseded(_) => true,
                End::Accepted { at, .. } => at < seen.first_seen_at,
            };
            incident.began_at < seen.first_seen_at && !has_ended
        };
        self.incidents(history).find(holds).map(|incident| incident.recall)
    }

    /// The digests that must stay in a history when it is trimmed. Otherwise further pushes would end an incident, or bring
    /// back one that has ended.
    pub fn incident_digests(&self, history: &[SeenDigest]) -> Vec<Digest> {
        let digests = |incident: Incident<'_>| match incident.end {
            End::Open => vec![incident.recall.digest],
            End::Superseded(later) => vec![later],
            End::Accepted { digest, .. } => vec![incident.recall.digest, digest],
        };
        self.incidents(history).flat_map(digests).collect()
    }

    fn incidents(&self, history: &[SeenDigest]) -> impl Iterator<Item = Incident<'_>> {
        history.iter().filter_map(move |recalled| {
            let recall = self.recall(recalled.digest)?;
            history
                .iter()
                .find(|other| other.first_seen_at < recalled.first_seen_at && self.recall(other.digest).is_none())?;

            // An image that has ended an incident keeps it ended, even if it is recalled itself one day.
            let later = || history.iter().filter(|later| later.first_seen_at > recalled.first_seen_at);
            let acceptances = later()
                .filter_map(|later| Some((self.acceptance(later.digest)?.at.max(later.first_seen_at), later.digest)));

            let end = match later().find(|later| later.first_seen_at <= recall.at) {
                Some(later) => End::Superseded(later.digest),
                None => acceptances.min().map_or(End::Open, |(at, digest)| End::Accepted { digest, at }),
            };
            Some(Incident { recall, began_at: recall.at.max(recalled.first_seen_at), end })
        })
    }
}
