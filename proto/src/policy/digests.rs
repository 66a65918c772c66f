//! Decides what keeps a digest that is not recalled from a client that requests it without a tag.
//!
//! It is served unless it lacks a check, or is held by a strict cooldown. An index that meets a requirement meets it for the
//! manifests that it lists, except that each image needs its own scan. A rule that names a tag can only exempt a digest, so
//! a client can always fetch by digest what it got by tag. It exempts only the digests of that tag, and their platforms.

use std::sync::Arc;

use super::admission::{Obstacle, end_of_cooldown};
use super::evidence::{Evidence, Lookup, ManifestKind};
use super::image_rules::ImageRules;
use super::rulebook::Rulebook;
use crate::configuration::rule::GroupRule;
use crate::image::digest::Digest;
use crate::image::name::Tag;
use crate::records::facts::DigestFacts;
use crate::time::Timestamp;

/// The most indexes that are considered for one digest. The evidence lists the most promising ones first.
const LINEAGE_MAX: usize = 64;

/// A digest with the indexes that lead to it, as far as their facts are known.
struct Lineage {
    digests: Vec<Digest>,
    facts: Vec<Arc<DigestFacts>>,
    /// The first facts that are missing.
    lookup: Option<Lookup>,
}

impl ImageRules {
    /// Whether a request by digest depends on facts, because a check or a strict cooldown applies to it, or because only
    /// some tags are allowed.
    pub fn restricts_digests(&self) -> bool {
        self.books.iter().any(Rulebook::restricts_digests)
    }

    /// The most lasting of the obstacles that `books` put in the way of a digest, or of the content of a signature tag.
    pub(super) fn obstacle_of_digest<'a>(
        &'a self,
        digest: Digest,
        signature_tag: Option<&Tag>,
        books: impl Iterator<Item = &'a Rulebook>,
        evidence: &dyn Evidence<'a>,
    ) -> Result<Option<Obstacle<'a>>, Lookup> {
        let mut books = books.filter(|book| book.restricts_digests()).peekable();
        if books.peek().is_none() {
            return Ok(None);
        }
        let kind = evidence.manifest(digest)?.kind;
        if kind.is_exempt_under(signature_tag) {
            return Ok(None);
        }

        let lineage = self.lineage(digest, evidence);
        let mut obstacles = Vec::new();
        for book in books {
            obstacles.extend(self.obstacle_in(book, kind, &lineage, evidence)?);
        }
        Ok(obstacles.into_iter().max_by_key(Obstacle::rank))
    }

    fn obstacle_in<'a>(
        &'a self,
        book: &'a Rulebook,
        kind: ManifestKind,
        lineage: &Lineage,
        evidence: &dyn Evidence<'a>,
    ) -> Result<Option<Obstacle<'a>>, Lookup> {
        // A group can pin any tag to any digest, so its pins say nothing to the company.
        let is_of_lineage = |pin: &&GroupRule| pin.rule.digest.is_some_and(|pinned| lineage.digests.contains(&pinned));
        let pins = || self.pins().filter(is_of_lineage).filter(|pin| pin.is_inherited || !book.is_inherited);
        let pinned_tags: Vec<Tag> = pins().filter_map(|pin| pin.rule.tag.as_ref()?.as_str().parse().ok()).collect();
        let tags = || lineage.facts.iter().flat_map(|facts| &facts.tags).chain(&pinned_tags);

        // A legacy signature belongs to no tag of an image, and some clients fetch it by digest.
        if let Some(rule) = book.denial_of_other_tags()
            && kind != ManifestKind::Statements
            && !tags().any(|tag| book.allows(tag))
            && !lineage.digests.iter().filter_map(|member| evidence.tag(*member)).any(|tag| book.allows(&tag))
        {
            return lineage.lookup.map_or(Ok(Some(Obstacle::NoAllowedTag(rule))), Err);
        }

        let is_released = |member: &Digest| self.release(*member, book.is_inherited).is_some();
        if lineage.digests.iter().any(is_released) || pins().any(|pin| pin.is_inherited == book.is_inherited) {
            return Ok(None);
        }

        let Some(obstacle) = self.obstacle_under_tag(book, None, kind, lineage, evidence).transpose() else {
            return Ok(None);
        };
        let mut lookup = lineage.lookup.or(obstacle.err());
        for tag in tags() {
            match self.obstacle_under_tag(book, Some(tag), kind, lineage, evidence) {
                Ok(None) => return Ok(None),
                Ok(Some(_)) => {}
                Err(needed) => lookup = lookup.or(Some(needed)),
            }
        }
        lookup.map_or(obstacle.map(Some), Err)
    }

    /// What keeps the first digest of `lineage` from being served under the rules for `tag`, or for no tag.
    fn obstacle_under_tag<'a>(
        &'a self,
        book: &'a Rulebook,
        tag: Option<&Tag>,
        kind: ManifestKind,
        lineage: &Lineage,
        evidence: &dyn Evidence<'a>,
    ) -> Result<Option<Obstacle<'a>>, Lookup> {
        let digest = lineage.digests[0];
        for (rule, check) in book.required(tag, self.now()) {
            // Docker pulls the attestations that an index lists, and they have nothing to scan.
            let counts = |facts: &DigestFacts| {
                facts.digest == digest || kind == ManifestKind::Statements || facts.covers_platforms(check)
            };
            if !lineage.facts.iter().any(|facts| facts.has_passed(check, None) && counts(facts)) {
                return Ok(Some(Obstacle::Unchecked { rule, check, digest }));
            }
        }

        let Some(rule) = book.strict_cooldown(tag) else { return Ok(None) };
        let now = self.now();
        let end = |first_seen_at: Option<Timestamp>| end_of_cooldown(rule, first_seen_at.unwrap_or(now)).unwrap_or(now);
        let until = end(lineage.facts.iter().filter_map(|facts| facts.first_seen_at).min());
        if now < until {
            return Ok(Some(Obstacle::Held { rule, until }));
        }

        let old_enough = || lineage.facts.iter().filter(|facts| end(facts.first_seen_at) <= now);
        if old_enough().any(|facts| facts.confirmed_at.is_some_and(|at| at >= end(facts.first_seen_at))) {
            return Ok(None);
        }

        // Only the outermost manifests are confirmed, because a registry keeps the platforms of a deleted index.
        let is_listed_by_old = |facts: &DigestFacts| old_enough().any(|other| facts.indexes.contains(&other.digest));
        for facts in old_enough().filter(|facts| !is_listed_by_old(facts)) {
            if evidence.is_confirmed(facts.digest)? {
                return Ok(None);
            }
        }
        Ok(Some(Obstacle::Unconfirmed(rule)))
    }

    /// Collects `digest` and the indexes that lead to it. A recalled index covers nothing.
    fn lineage<'a>(&self, digest: Digest, evidence: &dyn Evidence<'a>) -> Lineage {
        let mut lineage = Lineage { digests: vec![digest], facts: Vec::new(), lookup: None };
        let mut next = 0;
        while let Some(&member) = lineage.digests.get(next) {
            next += 1;

            let mut indexes = evidence.indexes(member);
            match evidence.facts(member) {
                Ok(facts) => {
                    indexes.extend(&facts.indexes);
                    lineage.facts.push(facts);
                }
                Err(_) if evidence.is_unavailable(member) => {}
                Err(lookup) => lineage.lookup = lineage.lookup.or(Some(lookup)),
            }

            for index in indexes {
                let has_room = lineage.digests.len() < LINEAGE_MAX;
                if has_room && !lineage.digests.contains(&index) && self.recall(index).is_none() {
                    lineage.digests.push(index);
                }
            }
        }
        lineage
    }
}
