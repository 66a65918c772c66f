//! An image request, and the candidate repositories that its name can resolve to.

use std::sync::Arc;

use roadstead_base::limits::concurrency::{ClientKey, RequestSlots};
use roadstead_base::telemetry::steps;
use roadstead_metadata::snapshot::{RegistryView, UpstreamView};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::rule::{CheckName, Notice};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::policy::{ImageRules, Obstacle, Pin};
use roadstead_proto::records::story::Step;
use roadstead_proto::time::Timestamp;

use super::denial::Denial;
use super::permit::Permit;
use super::plan::Restriction;

/// What a client asks a virtual registry for.
#[derive(Debug, Clone)]
pub struct ImageRequest {
    /// The registry host, from the image name or the `ns` query parameter.
    pub host: Option<Namespace>,
    /// Whether the name has no prefix, so that the client uses Roadstead as a mirror.
    pub is_to_mirror: bool,
    /// The name without prefix and host.
    pub repository: RepositoryName,
    /// The requested tag or digest. `None` if the client asks for the list of tags. If it asks for the referrers of a
    /// manifest, this is the tag under which Roadstead caches them: `sha256-<hex>.referrers`.
    pub reference: Option<Reference>,
}

/// A repository that the requested name can resolve to, and the upstreams to try for it, in order.
#[derive(Debug, Clone)]
pub struct Candidate {
    pub permit: Permit,
    /// The requested tag or digest, or the tag that a replacement names.
    pub reference: Option<Reference>,
    /// Set if the candidate is on the list because a rule replaces the requested image.
    pub replaced: Option<Arc<AppliedReplacement>>,
    /// The rules for the full name at each upstream of `permit`. Empty if the group and the company have none.
    pub(super) rules: Vec<ImageRules>,
}

/// Describes how a rule replaces the requested image.
#[derive(Debug)]
pub struct AppliedReplacement {
    /// The full name that the rule has matched.
    pub original: FullName,
    /// The upstream that would have been asked for that name.
    pub(super) upstream: Arc<UpstreamView>,
    pub(super) notice: Notice,
}

/// The candidates for a request, in the order in which they are tried. Never empty.
#[derive(Debug, Clone)]
pub struct Candidates {
    pub request: ImageRequest,
    /// The registry with all its upstreams.
    pub registry: Arc<RegistryView>,
    pub(super) list: Vec<Candidate>,
    /// The rule that keeps an upstream off the list. If no candidate exists, this is the reason to report.
    pub denial: Option<Arc<Denial>>,
    /// Whether the name has no host, so that the order of the upstreams or the name's source decides where it comes from.
    pub is_searched: bool,
    /// Whether the name is searched for, and is known to have no source.
    pub lacks_source: bool,
    /// Why the [plan](Self::planned) leaves upstreams out, if it does.
    pub restriction: Option<Restriction>,
    /// The configuration revision that the list was built from.
    pub revision: Revision,
    /// The check that the client runs in this registry, if it is a worker. Its pulls are excluded from usage statistics.
    pub worker_check: Option<CheckName>,
    pub(super) now: Timestamp,
}

impl ImageRequest {
    /// The digest of the requested content, or of the manifest whose signatures or referrers are requested.
    pub fn digest(&self) -> Option<Digest> {
        match self.reference.as_ref()? {
            Reference::Digest(digest) => Some(*digest),
            Reference::Tag(tag) => tag.subject(),
        }
    }
}

impl Candidate {
    pub fn tag(&self) -> Option<&Tag> {
        self.reference.as_ref()?.tag()
    }

    /// Whether any of the upstreams has an account.
    pub(super) fn uses_account(&self) -> bool {
        self.permit.registry().upstreams.iter().any(|view| view.upstream.settings.has_account())
    }

    /// The rules for the full name at one of the upstreams. `None` if the group has no rules.
    pub fn rules_at(&self, upstream: UpstreamId) -> Option<&ImageRules> {
        let position = self.permit.registry().upstreams.iter().position(|view| view.upstream.id == upstream)?;
        self.rules.get(position)
    }

    /// The pin of the tag. A pinned candidate has only upstreams of one host.
    pub fn pin(&self) -> Option<Pin<'_>> {
        self.rules.first()?.pin(self.tag()?)
    }

    /// The manifest to look up: the pinned digest, or else the reference.
    pub fn manifest(&self) -> Option<Reference> {
        match self.pin() {
            Some(pin) => Some(Reference::Digest(pin.digest)),
            None => self.reference.clone(),
        }
    }

    /// The rule that refuses the image if `upstream` turns out to have it.
    pub fn denial_at(&self, upstream: UpstreamId) -> Option<Denial> {
        let rule = self.rules_at(upstream)?.denial(self.tag())?;
        Some(Denial::of_group(rule, Some(upstream)))
    }

    /// The refusal of the requested digest, if it is recalled under the name at any of the upstreams.
    pub fn requested_recall(&self) -> Option<Denial> {
        let digest = *self.reference.as_ref()?.digest()?;

        self.permit.registry().upstreams.iter().zip(&self.rules).find_map(|(view, rules)| {
            let recall = rules.recall(digest)?;
            Denial::of_obstacle(Obstacle::Recalled(recall), view.upstream.id)
        })
    }

    /// The full name at the first upstream, with the tag.
    pub fn tagged_name(&self) -> String {
        let repository = self.permit.repository();
        let name = match self.permit.registry().upstreams.first() {
            Some(view) => view.full_name(repository).into(),
            None => repository.to_string(),
        };

        match self.tag() {
            Some(tag) => format!("{name}:{tag}"),
            None => name,
        }
    }

    /// The full name without the tag, if all upstreams serve the same host.
    pub fn name_at_only_host(&self) -> Option<FullName> {
        let (first, others) = self.permit.registry().upstreams.split_first()?;
        if others.iter().any(|view| view.host != first.host) {
            return None;
        }
        Some(first.full_name(self.permit.repository()))
    }

    /// The warning that is sent with a manifest from `upstream`: that of a `warn` rule or a coming rule, else that the
    /// image was replaced, else `chosen`, the warning of the rule that selected the digest.
    pub fn notice<'a>(&'a self, upstream: UpstreamId, chosen: Option<&'a Notice>) -> Option<&'a Notice> {
        let warning = self.rules_at(upstream)?.warning(self.tag()).map(|(_, notice)| notice);
        let replaced = if self.tag().is_some() { self.replaced.as_ref() } else { None };
        warning.or(replaced.map(|replaced| &replaced.notice)).or(chosen)
    }

    /// Describes the candidate in sentences, for the story of a pull.
    pub fn steps(&self) -> Vec<Step> {
        let mut story = Vec::new();
        if let Some(replaced) = &self.replaced {
            story.push(steps::replaced(&replaced.original, &self.tagged_name()));
        }

        let names = self.permit.registry().upstreams.iter().map(|view| view.upstream.settings.name.as_str());
        story.push(steps::allowed(names));
        story
    }
}

impl Candidates {
    pub fn all(&self) -> &[Candidate] {
        &self.list
    }

    /// The rules at each upstream of each candidate.
    pub fn rules(&self) -> impl Iterator<Item = &ImageRules> {
        self.list.iter().flat_map(|candidate| &candidate.rules)
    }

    /// The candidate for `repository`, restricted to `upstream`. `None` if the name cannot resolve to that image.
    pub fn at(&self, upstream: UpstreamId, repository: &RepositoryName) -> Option<Candidate> {
        for candidate in &self.list {
            if candidate.permit.repository() != repository {
                continue;
            }
            let Some(view) = candidate.permit.registry().upstream(upstream) else { continue };

            let permit = candidate.permit.at(view);
            let rules = candidate.rules_at(upstream).into_iter().cloned().collect();
            return Some(Candidate { permit, rules, ..candidate.clone() });
        }
        None
    }

    /// Whether a response is still allowed after the configuration has changed.
    ///
    /// `used` is the candidate that produced the response, from a list built before the change. `upstream` is where the
    /// response came from. If that is unknown, every upstream of `used` must still be allowed.
    pub fn still_allows(&self, used: &Candidate, upstream: Option<UpstreamId>) -> bool {
        let upstream_ids = used.permit.registry().upstreams.iter().map(|view| view.upstream.id);
        let mut possible_sources = upstream_ids.filter(|id| upstream.is_none_or(|upstream| upstream == *id));

        possible_sources.all(|id| {
            let Some(current) = self.at(id, used.permit.repository()) else { return false };
            current.manifest() == used.manifest() && current.denial_at(id).is_none()
        })
    }

    /// Calls [`Permit::for_client`] for each candidate.
    #[must_use]
    pub fn for_client(self, client: &ClientKey, held: Option<&RequestSlots>) -> Self {
        let with_client = |candidate: Candidate| Candidate {
            permit: candidate.permit.for_client(client.clone(), held.cloned()),
            ..candidate
        };
        Self { list: self.list.into_iter().map(with_client).collect(), ..self }
    }

    /// Describes the list in sentences, beginning at the candidate `first`.
    pub fn steps(&self, first: usize) -> Vec<Step> {
        let mut story = self.list[first].steps();
        story.extend(self.denial.iter().map(steps::excluded));
        if self.request.digest().is_none() {
            story.extend(self.list[first + 1..].iter().map(|later| steps::else_means(&later.tagged_name())));
        }
        story
    }
}
