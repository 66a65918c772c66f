//! What a review has read about one repository: its images in use, and the clients that have pulled them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::policy::{ClientRules, ImageRules, StoredEvidence, Successor, TagStatus};
use roadstead_proto::records::checks::{CheckPriority, CheckRun};
use roadstead_proto::records::facts::{IN_USE, ImageInUse, TagInUse, Takeover};
use roadstead_proto::records::marks::Gap;
use roadstead_proto::time::Timestamp;

use super::events::{Event, HeldTakeover, ImageUse};

/// The images in use under one full name, and what the metadata knows about them.
pub struct Repository<'a> {
    pub name: FullName,
    pub path: &'a RepositoryName,
    pub images: BTreeMap<Digest, &'a ImageInUse>,
    pub evidence: StoredEvidence,
    pub runs: HashMap<Digest, Vec<CheckRun>>,
    pub(super) successors: Vec<SuccessorTag<'a>>,
}

/// A tag that is taking a name over from one of the repository, and what the metadata knows about it.
pub(super) struct SuccessorTag<'a> {
    pub takeover: &'a Takeover,
    pub name: FullName,
    pub evidence: StoredEvidence,
    pub newest_runs: Vec<CheckRun>,
}

/// A client for which the events of a repository are derived.
pub(super) struct Viewer {
    pub registry: RegistryId,
    pub rules: ClientRules,
    /// Its rules for the repository.
    pub of_image: ImageRules,
}

/// The accounts that have got each digest, by tag or by digest.
#[derive(Default)]
pub(super) struct Clients {
    pub accounts: BTreeMap<Digest, BTreeMap<Option<Tag>, BTreeSet<String>>>,
    /// When pulls may have gone unrecorded.
    pub gaps: Vec<Gap>,
}

impl Repository<'_> {
    /// The check runs of a digest in this repository.
    pub fn runs_of(&self, digest: Digest) -> &[CheckRun] {
        self.runs.get(&digest).map_or(&[], Vec::as_slice)
    }

    /// The full names of the images that are taking a tag's name over.
    pub fn successor_names(&self, tag: &TagInUse) -> impl Iterator<Item = &FullName> {
        self.successors.iter().filter(|known| tag.takeovers.contains(known.takeover)).map(|known| &known.name)
    }

    /// The takeovers of a tag's name that are held back from a client of `registry`, whose rules are `rules`.
    pub fn held_takeovers(&self, registry: RegistryId, tag: &TagInUse, rules: &ClientRules) -> Vec<HeldTakeover<'_>> {
        let is_of_tag =
            |known: &&SuccessorTag<'_>| known.takeover.registry == registry && tag.takeovers.contains(known.takeover);

        let mut held = Vec::new();
        for SuccessorTag { takeover, name, evidence, newest_runs } in self.successors.iter().filter(is_of_tag) {
            let successor = Successor { rules: &rules.of_image(name), evidence, newest_runs };
            let own = self.evidence.with_history(tag.entry.history.clone());
            let status = rules.of_image(&self.name).status_of_takeover(&tag.tag, &own, successor);
            // Another upstream that has the same image changes nothing for clients.
            let status = status.filter(TagStatus::is_withheld);
            held.extend(status.map(|status| HeldTakeover { upstream: takeover.successor.upstream, name, status }));
        }
        held
    }

    pub(super) fn events_of(&self, image: &ImageInUse, tag: Option<&Tag>, viewer: &Viewer) -> Vec<Event> {
        let (digest, rules) = (image.facts.digest, &viewer.of_image);
        let cached = image.tag_entries.iter().find(|cached| Some(&cached.tag) == tag);
        let entry = cached.map(|cached| &cached.entry);
        let takeovers = cached.map(|cached| self.held_takeovers(viewer.registry, cached, &viewer.rules));
        let evidence = self.evidence.with_history(entry.map(|entry| entry.history.clone()).unwrap_or_default());
        let newest_runs = entry.map_or(&[][..], |entry| self.runs_of(entry.digest));

        let earlier = entry.into_iter().flat_map(|entry| entry.history.iter().skip(1));
        let earlier_runs = earlier.flat_map(|seen| self.runs_of(seen.digest));
        let platforms = earlier_runs.clone().flat_map(|run| &run.platforms);
        let mut baseline_runs = earlier_runs.chain(platforms.flat_map(|platform| self.runs_of(platform.digest)));
        let is_baseline_pending = baseline_runs.any(|run| run.priority == CheckPriority::Requested);

        let is_covered = tag.is_none() && !image.facts.indexes.is_empty();
        let runs = self.runs_of(digest);
        let index_runs = image.facts.indexes.iter().flat_map(|index| self.runs_of(*index));
        let index_runs: Vec<_> = index_runs.filter(|run| run.is_split()).collect();
        ImageUse {
            name: &self.name,
            tag,
            digest,
            is_covered,
            entry,
            rules,
            evidence: &evidence,
            runs,
            index_runs: &index_runs,
            newest_runs,
            is_baseline_pending,
            takeovers: &takeovers.unwrap_or_default(),
        }
        .events()
    }
}

impl Clients {
    pub(super) fn may_be_incomplete(&self, image: &ImageInUse, now: Timestamp) -> bool {
        let since = image.facts.first_seen_at.unwrap_or_default().max(now.before(IN_USE));
        self.gaps.iter().any(|gap| gap.to > since)
    }

    /// Whether an account has got a digest in any way.
    fn has_got(&self, digest: Digest, account: &str) -> bool {
        self.accounts.get(&digest).is_some_and(|by_tag| by_tag.values().any(|accounts| accounts.contains(account)))
    }

    /// The tags by which clients have got an image, each with their accounts.
    ///
    /// Docker asks for a tag, then for its index by digest, and then for a platform. That counts as one use of the tag.
    pub(super) fn uses<'a>(
        &'a self,
        image: &'a ImageInUse,
        may_be_incomplete: bool,
    ) -> Vec<(Option<&'a Tag>, Vec<&'a str>)> {
        let facts = &image.facts;
        let Some(by_tag) = self.accounts.get(&facts.digest) else {
            let is_unrecorded = may_be_incomplete && facts.indexes.is_empty();
            return Vec::from_iter(is_unrecorded.then(|| (facts.tags.first(), Vec::new())));
        };

        let is_part_of_other_use = |account: &str| {
            by_tag.iter().any(|(tag, accounts)| tag.is_some() && accounts.contains(account))
                || facts.indexes.iter().any(|index| self.has_got(*index, account))
        };

        // Tags come first, so that a notice names one if it can.
        let mut uses = Vec::new();
        for (tag, accounts) in by_tag.iter().rev() {
            let mut accounts: Vec<&str> = accounts.iter().map(String::as_str).collect();
            accounts.retain(|account| tag.is_some() || !is_part_of_other_use(account));
            if !accounts.is_empty() {
                uses.push((tag.as_ref(), accounts));
            }
        }
        uses
    }
}
