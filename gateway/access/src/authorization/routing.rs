//! Decides which images a name may mean, and in which order they are tried. This is a pure function of the
//! configuration, the client, the name and the time. Pulls, warm-ups, explanations and the completion of short names
//! all use it. For a name without a host, [the plan](super::plan) then keeps the images that its source allows.
//!
//! | the request has | candidates |
//! |---|---|
//! | a host, in the name or in `ns` | the upstreams that stand for it, or else its [first use](super::first_use) |
//! | no prefix and no host | Docker Hub, unless an upstream owns the name; without Docker Hub, as in the next row |
//! | a prefix and no host | the upstreams in order; then the official image `library/…`, if the registry allows it |
//!
//! `owns` and the filters of upstreams hold in every row. The rules of the company and of the group are matched against
//! the full name at each upstream:
//!
//! - A replaced or pinned image ends the list. Only the official image follows a replacement by wildcard, which says
//!   nothing about whether the original exists.
//! - A denied image stays on the list of a tag, so that a denial never hands the name to the next upstream.
//! - A client requests the layers of a replacement under the original name. So a request by digest also has all
//!   replacements of the name as candidates.
//! - The worker of a check gets only digests and signatures, of the images for which a rule requires its check. A worker
//!   for all groups gets, in another group, only those of the repository that it has claimed.
//! - A client that is admitted only because it is local gets no list with an upstream that has an account. Skipping that
//!   upstream instead would hand its names to the next one.

use std::ops::ControlFlow;
use std::sync::Arc;

use roadstead_metadata::snapshot::{RegistryView, UpstreamView};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::rule::GroupRule;
use roadstead_proto::configuration::team::ANONYMOUS;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image::namespace::{HUB, Namespace};
use roadstead_proto::limits;
use roadstead_proto::policy::{ClientRules, ImageRules};
use roadstead_proto::time::Timestamp;

use super::candidate::{AppliedReplacement, Candidate, Candidates, ImageRequest};
use super::denial::Denial;
use super::first_use::{self, FirstUse};
use super::permit::Permit;
use super::registry_access::RegistryAccess;
use super::upstream_filter;

/// Why a name can mean no image.
#[derive(Debug, Clone)]
pub enum NoCandidate {
    /// No upstream stands for the host that the client named, and none may be created.
    UnknownHost(Namespace),
    /// The rules allow the image, but its host needs an automatic upstream first.
    FirstUse(Box<FirstUse>),
    /// Rules deny all images that the name could mean.
    Denied(Arc<Denial>),
    /// The name may mean an image at an upstream with an account, which this client may not use.
    NeedsToken,
}

/// Lists the images that a request may mean.
pub fn candidates(
    access: &RegistryAccess<'_>,
    request: ImageRequest,
    now: Timestamp,
) -> Result<Candidates, NoCandidate> {
    let registry = access.registry;
    let own_rules = || registry.policy.for_client(&registry.registry.name, || access.client(), now);
    let Some(check) = access.check() else { return candidates_under(access, request, &own_rules(), None, now) };

    // A worker pulls the digests that need its check, whatever keeps them from other clients.
    if request.digest().is_some() {
        // The company's worker must not wait for the company's checks, even while it runs one of the group.
        let checks = [check.clone()].into_iter().chain(access.task().map(|_| check.inherited())).collect();
        let rules = registry.policy.for_worker(checks, Some(&registry.registry.name), now);
        let claimed = access.task().map(|task| &task.name);
        if let Ok(candidates) = candidates_under(access, request.clone(), &rules, claimed, now) {
            return Ok(candidates);
        }
    }

    // Its program may also need other images, such as a vulnerability database.
    if let Some(anonymous) = access.anonymous()
        && let Ok(candidates) =
            candidates_under(&anonymous, request.clone(), &registry.rules_for(|| ANONYMOUS.to_owned(), now), None, now)
    {
        return Ok(candidates);
    }
    if access.task().is_some() {
        return Err(NoCandidate::Denied(Arc::new(Denial::of_worker())));
    }
    candidates_under(access, request, &own_rules().for_exempt_images(), None, now)
}

/// `claimed` is the only full name that the client may get, if there is such a limit.
pub(super) fn candidates_under(
    access: &RegistryAccess<'_>,
    request: ImageRequest,
    rules: &ClientRules,
    claimed: Option<&FullName>,
    now: Timestamp,
) -> Result<Candidates, NoCandidate> {
    let registry = access.registry;
    let mut list = ListBuilder { claimed, ..ListBuilder::new(registry, request.digest().is_some()) };
    let candidate = |(view, repository)| Candidate {
        permit: Permit::new(view, repository),
        reference: request.reference.clone(),
        replaced: None,
        rules: Vec::new(),
    };
    let (written, official) = repositories(registry, &request)?;
    let is_searched = !written.0.is_narrowed;
    if list.add(candidate(written), rules).is_continue()
        && let Some(official) = official
    {
        let _ = list.add(candidate(official), rules);
    }
    list.add_replacements_for_digest(access.may_use_accounts);

    let ListBuilder { mut candidates, has_allowed, denied, excluded, first_use, .. } = list;
    if !has_allowed {
        if let Some(first_use) = first_use {
            return Err(NoCandidate::FirstUse(first_use));
        }
        if let Some(denial) = denied.or(excluded.clone()) {
            return Err(NoCandidate::Denied(denial));
        }
        candidates.push(candidate((registry.narrowed(Vec::new()), request.repository.clone())));
    }

    if !access.may_use_accounts && candidates.iter().any(Candidate::uses_account) {
        return Err(NoCandidate::NeedsToken);
    }

    let revision = access.revision;
    let worker_check = access.check().cloned();
    Ok(Candidates {
        request,
        registry: Arc::clone(registry),
        list: candidates,
        denial: excluded,
        is_searched,
        lacks_source: false,
        restriction: None,
        revision,
        worker_check,
        now,
    })
}

/// The upstreams and repositories that a request may mean before the rules of the group apply, in order.
pub fn before_rules(registry: &Arc<RegistryView>, request: &ImageRequest) -> Vec<(Arc<UpstreamView>, RepositoryName)> {
    let Ok((written, official)) = repositories(registry, request) else { return Vec::new() };

    let mut all = Vec::new();
    for (view, repository) in std::iter::once(written).chain(official) {
        let (view, _) = upstream_filter::apply(&view, &repository, None);
        let stored = view.upstreams.iter().filter(|upstream| !first_use::is_provisional(upstream));
        all.extend(stored.map(|upstream| (Arc::clone(upstream), repository.clone())));
    }
    all
}

/// Like [`before_rules`], but also with the upstreams that filters and `owns` exclude today, and with Docker Hub's image
/// for a name without a host, which is what clients of a mirror mean by it. Pulls may have got any of them in the past.
pub fn past_meanings(registry: &Arc<RegistryView>, request: &ImageRequest) -> Vec<(Arc<UpstreamView>, RepositoryName)> {
    let Ok((written, official)) = repositories(registry, request) else { return Vec::new() };
    let at_host = registry.for_host(request.host.as_ref().map_or(HUB, Namespace::as_str), &request.repository);
    let at_host = at_host.map(|(view, repository)| (Arc::clone(view), repository));

    let mut all: Vec<(Arc<UpstreamView>, RepositoryName)> = Vec::new();
    for (view, repository) in std::iter::once(written).chain(official).chain(at_host) {
        for upstream in view.upstreams.iter().filter(|upstream| !first_use::is_provisional(upstream)) {
            if !all.iter().any(|(other, name)| other.upstream.id == upstream.upstream.id && *name == repository) {
                all.push((Arc::clone(upstream), repository.clone()));
            }
        }
    }
    all
}

/// The full name of a requested image, whether or not it exists. `None` if the name may mean images at several hosts.
pub fn full_name(registry: &Arc<RegistryView>, request: &ImageRequest) -> Option<FullName> {
    let mut names = before_rules(registry, request).into_iter().map(|(view, repository)| view.full_name(&repository));
    let Some(first) = names.next() else {
        let host = request.host.as_ref()?;
        return Some(FullName::new(host.normalised().as_str(), &request.repository));
    };
    names.all(|name| name == first).then_some(first)
}

/// A repository, and the upstreams that are asked for it in order.
type Repository = (Arc<RegistryView>, RepositoryName);

/// The table above: the name as written, and the official image if the name falls back to it.
fn repositories(
    registry: &Arc<RegistryView>,
    request: &ImageRequest,
) -> Result<(Repository, Option<Repository>), NoCandidate> {
    let name = &request.repository;
    let at = |host: &str| registry.for_host(host, name).map(|(view, repository)| (Arc::clone(view), repository));
    if let Some(host) = &request.host {
        let written =
            first_use::for_host(registry, host, name).ok_or_else(|| NoCandidate::UnknownHost(host.clone()))?;
        return Ok((written, None));
    }

    let search = registry.search(name);
    let is_owned = |name| search.owners(name).any(|view| !view.is_hub());
    if request.is_to_mirror
        && let Some(hub) = at(HUB)
    {
        if !is_owned(name) {
            return Ok((hub, None));
        }

        let asked = search.open_to(name).filter(|view| view.is_hub() || view.policy.owns(name));
        let written = (search.narrowed(asked.cloned().collect()), name.clone());
        return Ok((written, None));
    }

    let may_be_official = registry.registry.official_images && name.has_one_segment() && !is_owned(name);
    let official = if may_be_official { at(HUB) } else { None };
    let official = official.filter(|(hub, official)| {
        let is_searched = hub.upstreams.iter().any(|view| !view.upstream.settings.needs_host());
        is_searched && search.owners(official).next().is_none()
    });
    Ok(((Arc::clone(search), name.clone()), official))
}

/// Applies the rules to one repository after the other.
struct ListBuilder<'a> {
    registry: &'a RegistryView,
    is_by_digest: bool,
    /// The only full name that a worker may get.
    claimed: Option<&'a FullName>,
    candidates: Vec<Candidate>,
    /// Whether any upstream on the list is not denied.
    has_allowed: bool,
    /// The denial to report if all upstreams on the list are denied.
    denied: Option<Arc<Denial>>,
    /// The denial of an upstream that is not on the list.
    excluded: Option<Arc<Denial>>,
    /// The first allowed image whose host has no upstream yet. It counts only if no other image is allowed.
    first_use: Option<Box<FirstUse>>,
    /// For a request by digest: the replacements of the names so far, by full name, each with its rules. They are added
    /// at the end.
    replacements: Vec<(String, Option<(Candidate, ClientRules)>)>,
}

impl<'a> ListBuilder<'a> {
    fn new(registry: &'a RegistryView, is_by_digest: bool) -> Self {
        let (candidates, replacements) = (Vec::new(), Vec::new());
        Self {
            registry,
            is_by_digest,
            claimed: None,
            candidates,
            has_allowed: false,
            denied: None,
            excluded: None,
            first_use: None,
            replacements,
        }
    }

    /// Adds a repository at those of its upstreams that may be asked. Returns whether the list goes on after it.
    fn add(&mut self, whole: Candidate, rules: &ClientRules) -> ControlFlow<()> {
        let Some(host) = first_use::new_host(&whole) else { return self.add_by_rules(whole, rules) };

        // The image is judged like any other, and is then taken off the list. A replacement of it stays there.
        let (start, had_allowed) = (self.candidates.len(), self.has_allowed);
        let flow = self.add_by_rules(whole, rules);
        let is_provisional = |candidate: &mut Candidate| first_use::new_host(candidate).is_some();
        let provisional: Vec<_> = self.candidates.extract_if(start.., is_provisional).collect();
        let Some(candidate) = provisional.first() else { return flow };

        self.has_allowed = had_allowed;
        if let Some(denial) = candidate.denial_at(UpstreamId(0)).or_else(|| candidate.requested_recall()) {
            self.denied.get_or_insert_with(|| Arc::new(denial));
            return flow;
        }

        self.first_use.get_or_insert_with(|| {
            Box::new(FirstUse {
                registry: Arc::clone(&self.registry.registry),
                host,
                repository: candidate.permit.repository().clone(),
                reference: candidate.manifest(),
                if_unavailable: None,
            })
        });
        flow
    }

    fn add_by_rules(&mut self, whole: Candidate, rules: &ClientRules) -> ControlFlow<()> {
        let (repository, tag) = (whole.permit.repository(), whole.tag());
        let (view, excluded) = upstream_filter::apply(&whole.permit.registry, repository, tag);
        let with_name = |denial: Denial| {
            let replacement = if whole.replaced.is_some() { Some(whole.tagged_name()) } else { None };
            Arc::new(denial.of_replacement(replacement))
        };
        self.excluded = self.excluded.take().or(excluded.map(with_name));

        if let Some(rules) = rules.of_any_images(view.upstreams.len()) {
            self.has_allowed |= !view.upstreams.is_empty();
            self.push(&whole, view, rules);
            return ControlFlow::Continue(());
        }

        let mut asked: Vec<(Arc<UpstreamView>, ImageRules)> = Vec::new();
        for upstream in &view.upstreams {
            let name = upstream.full_name(repository);
            let of_image = rules.of_image(&name);
            if of_image.is_uncovered() || self.claimed.is_some_and(|claimed| *claimed != name) {
                self.denied.get_or_insert_with(|| Arc::new(Denial::of_worker()));
                continue;
            }

            if self.is_by_digest {
                self.collect_replacements(&whole, upstream, rules, &of_image);
            }

            let of_list = if whole.reference.is_none() { of_image.replacing_all_tags() } else { None };
            match of_list.or_else(|| of_image.denying_or_replacing(tag)) {
                Some(rule) if rule.rule.replacement_name().is_some() => {
                    self.push_some(&whole, &view, asked);
                    match replacement(self.registry, &whole, upstream, rule, &of_image) {
                        Some(replacement) => self.add_replacement(replacement, rules, rule, upstream),
                        None => self.excluded = Some(Arc::new(Denial::of_group(rule, Some(upstream.upstream.id)))),
                    }
                    let has_wildcard = rule.rule.image.as_str().contains('*');
                    return if has_wildcard { ControlFlow::Continue(()) } else { ControlFlow::Break(()) };
                }
                Some(rule) => {
                    let denial = with_name(Denial::of_group(rule, Some(upstream.upstream.id)));
                    // Of several denials, that of Docker Hub is most likely about the image that the client means.
                    if self.denied.is_none() || upstream.is_hub() {
                        self.denied = Some(denial);
                    }
                    if self.is_by_digest {
                        self.excluded.clone_from(&self.denied);
                        continue;
                    }
                }
                None if tag.is_some_and(|tag| of_image.pin(tag).is_some()) => {
                    self.push_some(&whole, &view, asked);
                    let of_host: Vec<_> =
                        view.upstreams.iter().filter(|other| other.host == upstream.host).cloned().collect();
                    let rules = vec![of_image; of_host.len()];
                    self.push(&whole, view.narrowed(of_host), rules);
                    self.has_allowed = true;
                    return ControlFlow::Break(());
                }
                None => self.has_allowed = true,
            }
            asked.push((Arc::clone(upstream), of_image));
        }

        self.push_some(&whole, &view, asked);
        ControlFlow::Continue(())
    }

    /// Adds the image that `rule` puts in the place of one at `upstream`.
    fn add_replacement(
        &mut self,
        replacement: Candidate,
        rules: &ClientRules,
        rule: &GroupRule,
        upstream: &UpstreamView,
    ) {
        let is_first = self.first_use.is_none();
        let _ = self.add(replacement, &rules.after_replacement(rule));

        // As long as its host has no upstream, the replacement cannot be fetched.
        if is_first && let Some(first_use) = &mut self.first_use {
            self.excluded = Some(Arc::new(Denial::of_group(rule, Some(upstream.upstream.id))));
            first_use.if_unavailable.clone_from(&self.excluded);
        }
    }

    /// For a request by digest, remembers the replacements of `whole` at `upstream`.
    fn collect_replacements(
        &mut self,
        whole: &Candidate,
        upstream: &Arc<UpstreamView>,
        rules: &ClientRules,
        of_image: &ImageRules,
    ) {
        for rule in of_image.replacing() {
            // The company and the group can each have the most replacements for a name.
            if self.replacements.len() < 2 * limits::REPLACEMENTS_MAX
                && let Some(target) = of_image.replacement(rule)
                && self.replacements.iter().all(|(known, _)| *known != target)
            {
                let candidate = replacement(self.registry, whole, upstream, rule, of_image);
                self.replacements.push((target, candidate.map(|candidate| (candidate, rules.after_replacement(rule)))));
            }
        }
    }

    /// Adds the replacements for a request by digest. The number of their upstreams is limited, so that no
    /// configuration makes a request expensive.
    ///
    /// A client that may not use accounts has got no image from a replacement that needs one, so that is left out.
    fn add_replacements_for_digest(&mut self, may_use_accounts: bool) {
        let mut upstreams = 0;
        // The list grows if the company replaces a replacement of the group.
        let mut next = 0;
        while let Some((_, found)) = self.replacements.get_mut(next) {
            next += 1;
            let Some((replacement, rules)) = found.take() else { continue };
            if upstreams < limits::UPSTREAMS_PER_REGISTRY && (may_use_accounts || !replacement.uses_account()) {
                upstreams += replacement.permit.registry().upstreams.len();
                let _ = self.add(replacement, &rules);
            }
        }
    }

    fn push_some(&mut self, whole: &Candidate, view: &Arc<RegistryView>, asked: Vec<(Arc<UpstreamView>, ImageRules)>) {
        let (upstreams, rules) = asked.into_iter().unzip();
        self.push(whole, view.reduced(upstreams), rules);
    }

    fn push(&mut self, whole: &Candidate, view: Arc<RegistryView>, rules: Vec<ImageRules>) {
        if !view.upstreams.is_empty() {
            let permit = Permit::new(view, whole.permit.repository().clone());
            self.candidates.push(Candidate {
                permit,
                rules,
                reference: whole.reference.clone(),
                replaced: whole.replaced.clone(),
            });
        }
    }
}

/// The candidate that `rule` puts in place of `original` at `upstream`, where it has the rules `rules`. `None` if no
/// upstream stands for the replacement's host, and none may be created.
fn replacement(
    registry: &RegistryView,
    original: &Candidate,
    upstream: &Arc<UpstreamView>,
    rule: &GroupRule,
    rules: &ImageRules,
) -> Option<Candidate> {
    let target = rules.replacement(rule)?;
    let (host, path) = target.split_once('/')?;
    let (view, repository) = first_use::for_host(registry, &host.parse().ok()?, &path.parse().ok()?)?;

    let image_tag = original.tag().filter(|tag| tag.subject().is_none());
    let other_tag = image_tag.and(rule.replacement_tag()).cloned().map(Reference::Tag);
    let notice = rules.warning(image_tag).map_or(rule.notice(), |(_, notice)| notice).clone();
    let (name, upstream) = match &original.replaced {
        Some(earlier) => (earlier.original.clone(), &earlier.upstream),
        None => (upstream.full_name(original.permit.repository()), upstream),
    };
    Some(Candidate {
        permit: Permit::new(view, repository),
        reference: other_tag.or_else(|| original.reference.clone()),
        replaced: Some(Arc::new(AppliedReplacement { original: name, upstream: Arc::clone(upstream), notice })),
        rules: Vec::new(),
    })
}

#[cfg(test)]
#[path = "routing_tests.rs"]
mod tests;
