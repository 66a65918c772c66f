//! Makes the plan for a name without a host: which of its candidates' upstreams are asked, given the name's
//! [source](roadstead_proto::cache::source). Pulls, warm-ups, explanations and hazards all use this pure function.
//!
//! | Upstream | Place on the plan |
//! |---|---|
//! | Ahead of the source, and not public | First, as a [challenger](Standing::Challenger) |
//! | Of the source | Next, in order |
//! | After the source, if that has `fall_through` or `on_error = "next"` | Next, in order |
//! | Docker Hub, for an official image | Next |
//! | Of a former source | Last, [for what it has served](Standing::Former) |
//! | Any other | Not asked |
//!
//! Without a source, the order decides. It also does once the source is [displaced](Candidates::displaces), unless the
//! name is private. `owns`, filters and rules have been applied before, and a replacement takes the place of the upstream
//! whose image it replaces.

use std::sync::Arc;

use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::source::{RepositorySource, SourceHost};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::OnError;
use roadstead_proto::day::Day;
use roadstead_proto::image::namespace::HUB;

use super::candidate::{Candidate, Candidates};
use super::permit::Standing;
use super::routing::before_rules;

/// What is known about the source of a name.
#[derive(Debug, Clone, Copy)]
pub enum KnownSource<'a> {
    None,
    Recorded(&'a RepositorySource),
    /// The metadata is unavailable.
    Unreadable,
}

impl<'a> From<Option<&'a RepositorySource>> for KnownSource<'a> {
    fn from(source: Option<&'a RepositorySource>) -> Self {
        source.map_or(Self::None, Self::Recorded)
    }
}

/// Why a plan leaves upstreams out. It explains the error if none of the others has the image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Restriction {
    /// The name comes from this host.
    Source(Arc<str>),
    /// The name is private, and no upstream of its source, this host, is asked for it any more.
    SourceGone(Arc<str>),
    /// The source cannot be read, so it is not known which public host may learn of the name.
    Unreadable,
}

/// The place of an upstream on a plan, in the order of the table above.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Challenger,
    Source,
    Later,
    Former,
}

impl Candidates {
    /// Reduces the candidates to the upstreams that are asked, in the order in which they are asked.
    #[must_use]
    pub fn planned(self, source: KnownSource<'_>) -> Self {
        if !self.is_searched {
            return self;
        }

        match source {
            KnownSource::Recorded(source) if !self.is_only_at(&source.current) && self.follows(source) => {
                self.by_source(source)
            }
            KnownSource::Unreadable if self.has_several_hosts() && !self.is_owned() => self.without_public_hosts(),
            KnownSource::None => Self { lacks_source: true, ..self },
            _ => self,
        }
    }

    /// Whether a change of the configuration has taken the name from its source: that is no longer asked for the name,
    /// or another upstream has got ahead of it. The order then decides again, unless the name is private.
    pub fn displaces(&self, source: &RepositorySource) -> bool {
        // An upstream that is not public needs no new search, because it may take a public name over anyway.
        let mut newcomers = self.ahead_of(&source.current).filter(|view| !source.passed.contains(&view.upstream.id));
        !self.reaches(&source.current) || newcomers.any(|view| view.is_public || source.is_private)
    }

    /// The source of the name after `upstream` of `candidate`, which is on this plan, has served it. `before` is the
    /// source that the plan was made for. `has_missed` says whether an upstream has answered "not here".
    pub fn source_after(
        &self,
        before: Option<&RepositorySource>,
        candidate: &Candidate,
        upstream: UpstreamId,
        has_missed: impl Fn(&Candidate, &UpstreamView) -> bool,
    ) -> Option<RepositorySource> {
        let view = candidate.permit.registry().upstream(upstream)?;
        if !self.is_searched || candidate.replaced.is_some() {
            return None;
        }

        if let Some(before) = before {
            let is_kept = before.is_private && self.displaces(before) && !self.is_owned();
            if belongs_to(&before.current, view) {
                let renewed = self.new_source(candidate, view, before.former.clone());
                return Some(if is_kept {
                    RepositorySource { passed: before.passed.clone(), ..renewed }
                } else {
                    renewed
                });
            }

            let is_open = self.is_owned() || (!before.is_private && self.displaces(before));
            let has_taken_over =
                candidate.permit.standing(upstream) == Standing::Challenger && self.request.digest().is_none();
            if !has_taken_over && !(is_open && self.is_first_to_serve(view, &has_missed)) {
                return Some(RepositorySource { used_on: Day::of(self.now), ..before.clone() });
            }

            let mut former = before.former.clone();
            former.retain(|former| !belongs_to(former, view));
            let mut source = self.new_source(candidate, view, former);
            source.add_former(before.current.clone());
            return Some(source);
        }

        self.is_first_to_serve(view, &has_missed).then(|| self.new_source(candidate, view, Vec::new()))
    }

    /// Whether [`Self::source_after`] would change nothing, judged quickly for the usual pull.
    pub fn confirms(&self, source: &RepositorySource, upstream: UpstreamId) -> bool {
        let Some(view) = self.registry.upstream(upstream) else { return false };
        source.used_on == Day::of(self.now)
            && source.current.host == view.host
            && (source.is_private || !view.upstream.settings.has_account() || view.is_hub() && self.is_official())
            && self.ahead_of(&source.current).all(|view| source.passed.contains(&view.upstream.id))
    }

    fn new_source(&self, candidate: &Candidate, view: &UpstreamView, former: Vec<SourceHost>) -> RepositorySource {
        let current = SourceHost { host: Arc::clone(&view.host), upstream: view.upstream.id };
        RepositorySource {
            passed: self.ahead_of(&current).map(|view| view.upstream.id).collect(),
            current,
            former,
            is_private: view.upstream.settings.keeps_private(candidate.permit.repository()),
            used_on: Day::of(self.now),
        }
    }

    /// Whether every earlier upstream of another host lacks the name.
    fn is_first_to_serve(&self, server: &UpstreamView, has_missed: impl Fn(&Candidate, &UpstreamView) -> bool) -> bool {
        let mut earlier = self.steps_of_plan().take_while(|(_, view)| view.upstream.id != server.upstream.id);
        earlier.all(|(candidate, view)| view.host == server.host || has_missed(candidate, view))
    }

    /// Each upstream of each candidate, in order.
    fn steps_of_plan(&self) -> impl Iterator<Item = (&Candidate, &Arc<UpstreamView>)> {
        self.list
            .iter()
            .flat_map(|candidate| candidate.permit.registry().upstreams.iter().map(move |view| (candidate, view)))
    }

    /// The upstreams that the listed candidates are asked at, or replace.
    fn origins(&self) -> impl Iterator<Item = &Arc<UpstreamView>> {
        self.steps_of_plan().map(|(candidate, view)| origin(candidate, view))
    }

    fn is_only_at(&self, host: &SourceHost) -> bool {
        self.origins().next().is_some() && self.origins().all(|view| belongs_to(host, view))
    }

    fn has_several_hosts(&self) -> bool {
        let first = self.origins().next();
        self.origins().any(|view| first.is_some_and(|first| first.host != view.host))
    }

    fn is_owned(&self) -> bool {
        self.origins().any(|view| view.policy.owns(&self.request.repository))
    }

    fn is_official(&self) -> bool {
        self.request.repository.is_official() || self.request.repository.has_one_segment()
    }

    /// Whether the plan keeps to `source`.
    fn follows(&self, source: &RepositorySource) -> bool {
        !self.is_owned() && (source.is_private || !self.displaces(source) || self.has_pin_at(source))
    }

    /// Whether the tag is pinned at a host that has served the name.
    fn has_pin_at(&self, source: &RepositorySource) -> bool {
        self.steps_of_plan().any(|(candidate, view)| {
            let view = origin(candidate, view);
            candidate.pin().is_some()
                && source.former.iter().chain([&source.current]).any(|host| belongs_to(host, view))
        })
    }

    /// Whether an upstream of `host` is asked for the name, at least for some tags and clients.
    fn reaches(&self, host: &SourceHost) -> bool {
        self.origins().any(|view| belongs_to(host, view))
            || before_rules(&self.registry, &self.request).iter().any(|(view, _)| belongs_to(host, view))
    }

    /// The searched upstreams that come before `host` in the registry's order.
    fn ahead_of<'a>(&'a self, host: &'a SourceHost) -> impl Iterator<Item = &'a Arc<UpstreamView>> {
        let search = self.registry.search(&self.request.repository).unrestricted_with(&host.host, host.upstream);
        search.take_while(|view| !belongs_to(host, view)).filter(|view| view.upstream.settings.is_searched())
    }

    fn by_source(self, source: &RepositorySource) -> Self {
        let host = Arc::clone(&source.current.host);
        if source.is_private && !self.reaches(&source.current) {
            return self.keeping(Restriction::SourceGone(host), |_, _, _| None);
        }

        let last_of_source = self.origins().filter(|view| belongs_to(&source.current, view)).last();
        let goes_on = last_of_source.is_some_and(|view| {
            let settings = &view.upstream.settings;
            settings.fall_through || settings.on_error == OnError::Next
        });
        // A pin or a replacement at an earlier upstream has ended the list before the source.
        let is_cut_short = last_of_source.is_none();
        let has_pin = self.has_pin_at(source);

        self.keeping(Restriction::Source(host), |all, candidate, view| {
            let is_ruled = candidate.pin().is_some() || candidate.replaced.is_some();
            let place = all.place(source, origin(candidate, view), goes_on);
            let place = place.or((is_cut_short && is_ruled).then_some(Place::Later))?;

            let standing = match place {
                // Publishing the tag must not end its pin.
                _ if has_pin && candidate.pin().is_some() => Standing::InOrder,
                _ if has_pin => Standing::Former,
                Place::Challenger => Standing::Challenger,
                Place::Source | Place::Later => Standing::InOrder,
                Place::Former => Standing::Former,
            };
            Some((place, standing))
        })
    }

    /// The table above. `goes_on` says whether the search continues after the source.
    fn place(&self, source: &RepositorySource, view: &UpstreamView, goes_on: bool) -> Option<Place> {
        if belongs_to(&source.current, view) {
            return Some(Place::Source);
        }

        let id = view.upstream.id;
        let is_ahead = self.ahead_of(&source.current).any(|ahead| ahead.upstream.id == id);
        // One tag that a registry of hardened images lacks must not send the whole official image to Docker Hub.
        let hardens_official =
            view.upstream.settings.fall_through && self.is_official() && *source.current.host == *HUB;
        let may_take_over =
            (!view.is_public || hardens_official) && (!source.is_private || source.passed.contains(&id));

        if is_ahead && may_take_over {
            Some(Place::Challenger)
        } else if (goes_on && !is_ahead) || (view.is_hub() && self.is_official()) {
            Some(Place::Later)
        } else {
            source.former.iter().any(|former| belongs_to(former, view)).then_some(Place::Former)
        }
    }

    /// Keeps the upstreams before the first public one, which can safely be asked whatever the source is.
    fn without_public_hosts(self) -> Self {
        self.keeping(Restriction::Unreadable, |all, candidate, view| {
            let id = origin(candidate, view).upstream.id;
            let is_safe = all.origins().take_while(|view| !view.is_public).any(|view| view.upstream.id == id);
            is_safe.then_some((Place::Source, Standing::InOrder))
        })
    }

    /// Keeps the upstreams that have a place, and sorts those of each candidate by it.
    fn keeping(
        self,
        restriction: Restriction,
        place: impl Fn(&Self, &Candidate, &Arc<UpstreamView>) -> Option<(Place, Standing)>,
    ) -> Self {
        let mut list = Vec::new();
        for candidate in &self.list {
            let mut kept = Vec::new();
            for view in &candidate.permit.registry().upstreams {
                kept.extend(place(&self, candidate, view).map(|(place, standing)| (place, view, standing)));
            }
            kept.sort_by_key(|(place, ..)| *place);

            if !kept.is_empty() {
                list.push(candidate.with_upstreams(kept.into_iter().map(|(_, view, standing)| (view, standing))));
            }
        }

        let asked = list.iter().map(|candidate| candidate.permit.registry().upstreams.len()).sum::<usize>();
        let has_former =
            list.iter().any(|candidate| candidate.permit.standings.iter().any(|all| all.contains(&Standing::Former)));
        let is_restricted = asked == 0 || asked < self.origins().count() || has_former;
        if list.is_empty() {
            list.push(self.list[0].with_upstreams([]));
        }
        Self { list, restriction: is_restricted.then_some(restriction), ..self }
    }
}

impl Candidate {
    fn with_upstreams<'a>(&self, upstreams: impl IntoIterator<Item = (&'a Arc<UpstreamView>, Standing)>) -> Self {
        let (views, standings): (Vec<_>, Vec<_>) =
            upstreams.into_iter().map(|(view, standing)| (Arc::clone(view), standing)).unzip();
        let rules = views.iter().filter_map(|view| self.rules_at(view.upstream.id)).cloned().collect();

        let mut permit = self.permit.clone();
        permit.standings = standings.iter().any(|standing| *standing != Standing::InOrder).then(|| standings.into());
        permit.registry = Arc::new(permit.registry.with_upstreams(views));
        Self { permit, rules, reference: self.reference.clone(), replaced: self.replaced.clone() }
    }
}

/// The upstream of the registry's order that `view`, an upstream of `candidate`, stands in for.
fn origin<'a>(candidate: &'a Candidate, view: &'a Arc<UpstreamView>) -> &'a Arc<UpstreamView> {
    candidate.replaced.as_ref().map_or(view, |replaced| &replaced.upstream)
}

fn belongs_to(host: &SourceHost, view: &UpstreamView) -> bool {
    // A company's registry keeps its names when it gets another name or address, but a public one never inherits them.
    host.host == view.host || (host.upstream == view.upstream.id && !view.is_public)
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
