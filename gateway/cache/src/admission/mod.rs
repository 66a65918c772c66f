//! Applies the rules of a group to the manifest that a candidate has: a denial refuses it, a *pin* answers the tag with
//! a fixed digest, and a *cooldown* withholds a new digest until it has been known for some time. A digest that is
//! recalled or withdrawn, or that lacks a required check, is not served, and its tag falls back to an older one.
//!
//! [`ImageRules::choose`] makes the decision. This module supplies the history of the tag, and fetches the selected
//! manifest. A tag without a pin is resolved as it would be without rules, so that its history stays current.

pub mod checks;
pub mod held_images;
pub mod history;
pub mod withdrawal;

use std::sync::Arc;

use roadstead_access::authorization::{Candidate, Candidates, Denial};
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::oci::manifest;
use roadstead_base::telemetry::steps;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::rule::Notice;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::image::tag_history::{DigestTags, SeenDigest};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::policy::{Choice, DigestChoice, ImageRules, Refused};
use roadstead_proto::trace;

use self::checks::CheckRequests;
use self::history::CooldownHistory;
use self::withdrawal::WithdrawalProbe;
use crate::fetch::error::FetchError;
use crate::fetch::record::Recorder;
use crate::resolve::{ResolveResult, Resolved, Resolver, ServeError};

pub struct Admission {
    pub resolver: Arc<Resolver>,
    pub recorder: Arc<Recorder>,
    pub history: CooldownHistory,
    pub confirmations: Arc<WithdrawalProbe>,
    pub checks: CheckRequests,
}

/// The manifest for a client.
#[derive(Debug)]
pub struct Served {
    pub resolved: Resolved,
    /// Whether a rule selected this manifest although the tag may have had a newer one. The rule either pins the tag, or
    /// withholds images that are too new.
    pub is_selected: bool,
    /// A message that tells the client how a rule has affected the pull. It is set if a rule pins the tag to a digest,
    /// or if an image is served although it is younger than a rule's minimum age.
    pub notice: Option<Notice>,
    /// The candidate that had the name before, if a cooldown keeps its image because another upstream has taken over.
    pub previous: Option<Box<Candidate>>,
}

impl Served {
    fn new(resolved: Resolved, choice: Option<Choice<'_>>) -> Self {
        // After the upstream has rolled the tag back, the newest digest is the second one.
        let recent = resolved.history.iter().flat_map(|history| history.iter().take(2));
        let (current, newest) = (recent.clone().next(), recent.rev().max_by_key(|seen| seen.first_seen_at));
        let is_selected =
            choice.is_some_and(|choice| current != newest || current.is_none_or(|one| one.digest != choice.digest));
        Self { resolved, is_selected, notice: choice.and_then(|choice| choice.notice()).cloned(), previous: None }
    }
}

/// Whether the name could mean another image, and a cooldown holds all digests that the tag has at this upstream. The
/// cooldown of another candidate counts if the tag has none of its own.
fn may_be_take_over(candidates: &Candidates, own: &ImageRules, tag: &Tag, history: &[SeenDigest]) -> bool {
    candidates.rules().nth(1).is_some()
        && match own.cooldown(tag) {
            Some(_) => own.holds_all(tag, history).is_some(),
            None => candidates.rules().any(|other| other.holds_all(tag, history).is_some()),
        }
}

/// Whether the choice is the first digest of a tag that may have taken its name over, and has not been confirmed since.
fn is_doubtful_first(candidates: &Candidates, choice: Option<Choice<'_>>) -> bool {
    choice.is_some_and(|choice| choice.is_unconfirmed_first) && candidates.rules().nth(1).is_some()
}

/// Under a signature tag, only an index passes without a check of its content. Its manifests are checked when a client
/// requests them.
fn is_judged_by_tag(tag: &Tag, resolved: &Resolved) -> bool {
    tag.subject().is_none() || manifest::is_only_index(&resolved.manifest.bytes)
}

/// Decides about a manifest that is requested by digest or by a signature tag. Signatures are never held, unless the
/// tag of an image leads to them. Those of cosign have the configuration of an image, and count only with their tag.
fn check<'a>(rules: &'a ImageRules, resolved: &Resolved, tags: &DigestTags) -> Result<DigestChoice<'a>, Refused<'a>> {
    let seen = SeenDigest::new(resolved.manifest.digest, resolved.manifest.created_at);
    let bytes = &resolved.manifest.bytes;
    let is_signature = tags.tags.iter().all(|one| one.tag.is_none())
        && manifest::is_statement(bytes)
        && !(tags.tags.is_empty() && manifest::may_run(bytes));
    if is_signature { Ok(DigestChoice::Serve(None)) } else { rules.choose_digest(seen, tags) }
}

/// Whether a cooldown or a check may refuse a manifest that is requested by digest.
fn may_refuse(rules: &ImageRules, resolved: &Resolved) -> bool {
    rules.has_cooldown() || rules.may_lack_check(resolved.manifest.digest)
}

impl Admission {
    /// Answers a manifest request from memory. `None` if that needs I/O, or if a rule refuses the manifest.
    pub fn in_memory(&self, candidates: &Candidates, candidate: &Candidate) -> Option<Served> {
        let (permit, reference) = (&candidate.permit, candidate.reference.as_ref()?);
        if let Some(pin) = candidate.pin() {
            return Some(Served::new(self.resolver.digests.in_memory(permit, &pin.digest)?, Some(pin.into())));
        }
        let mut choice = None;
        let resolved = match reference {
            Reference::Digest(digest) => self.resolver.digests.in_memory(permit, digest)?,
            Reference::Tag(tag) => self.resolver.tags.in_memory(permit, tag, |upstream, cached| {
                let Some(rules) = candidate.rules_at(upstream) else { return Some(cached.digest) };
                choice = rules.choose(tag, &cached.history, &[]).ok().filter(|_| rules.denial(Some(tag)).is_none())?;
                let is_new = (may_be_take_over(candidates, rules, tag, &cached.history)
                    || is_doubtful_first(candidates, choice))
                    && !self.history.is_original(candidates, &permit.entry(upstream, reference.clone()));
                if is_new || choice.is_some_and(|choice| choice.is_unconfirmed) {
                    return None;
                }
                Some(choice.map_or(cached.digest, |choice| choice.digest))
            })?,
        };
        if candidate.blocking(resolved.upstream, resolved.manifest.digest).is_some() {
            return None;
        }
        let Some(rules) = candidate.rules_at(resolved.upstream).filter(|rules| may_refuse(rules, &resolved)) else {
            return Some(Served::new(resolved, choice));
        };
        let is_new = rules.may_hold(resolved.manifest.created_at);
        if is_new && self.recorder.running.contains(&permit.entry(resolved.upstream, reference.clone())) {
            return None;
        }
        if reference.tag().is_some_and(|tag| is_judged_by_tag(tag, &resolved)) {
            return Some(Served::new(resolved, choice));
        }
        let manifest = permit.entry(resolved.upstream, Reference::Digest(resolved.manifest.digest));
        match check(rules, &resolved, &*self.history.tags(candidates, &manifest)?) {
            Ok(DigestChoice::Serve(notice)) => Some(Served { notice: notice.cloned(), ..Served::new(resolved, None) }),
            _ => None,
        }
    }

    /// Applies the rules and verdicts to `current`, the result of looking up [`Candidate::manifest`].
    pub async fn select(
        &self,
        candidates: &Candidates,
        candidate: &Candidate,
        current: ResolveResult,
    ) -> Result<Served, ServeError> {
        // A recall is the better answer even if the upstream has deleted the digest, or is down.
        let requested = candidate.reference.as_ref().and_then(Reference::digest);
        if let Some((view, digest)) = candidate.permit.registry().upstreams.first().zip(requested)
            && let Some(denial) = candidate.blocking(view.upstream.id, *digest).filter(|_| current.is_err())
        {
            return Err(denial.into());
        }
        let found =
            current.as_ref().ok().map(|current| (current.upstream, current.history.clone().unwrap_or_default()));
        let mut served = self.select_by_rules(candidates, candidate, current).await;
        if let Some((upstream, history)) = found
            && let Some(rules) = candidate.rules_at(upstream).filter(|rules| rules.has_checks())
        {
            let denial =
                if let Err(ServeError::Refused(denial)) = &mut served { Some(Arc::make_mut(denial)) } else { None };
            Box::pin(self.checks.request(candidate, (upstream, rules), &history, denial)).await;
        }
        let served = served?;
        let source = served.previous.as_deref().unwrap_or(candidate);
        source
            .blocking(served.resolved.upstream, served.resolved.manifest.digest)
            .map_or(Ok(served), |denial| Err(denial.into()))
    }

    async fn select_by_rules(
        &self,
        candidates: &Candidates,
        candidate: &Candidate,
        current: ResolveResult,
    ) -> Result<Served, ServeError> {
        let pin = candidate.pin().inspect(|pin| trace::step(|| steps::chosen(pin.rule, pin.digest)));
        let current = match (current, pin) {
            (Err(FetchError::NotFound), Some(pin)) => return Err(Denial::of_pin(pin.rule).into()),
            (current, _) => current?,
        };
        let upstream = current.upstream;
        if let Some(denial) = candidate.denial_at(upstream) {
            return Err(denial.into());
        }
        let pin = pin.map(Choice::from);
        let is_blocked = |rules: &ImageRules| rules.blocking(current.manifest.digest).is_some();
        let rules = candidate
            .rules_at(upstream)
            .filter(|own| is_blocked(own) || own.has_checks() || candidates.rules().any(ImageRules::has_cooldown));
        let Some((rules, reference)) = rules.zip(candidate.manifest()) else { return Ok(Served::new(current, pin)) };
        // The client's next request may reach another gateway, which must know how the client got this manifest.
        let entry = candidate.permit.entry(upstream, reference);
        self.recorder.running.until_written(&entry).await;
        // The futures are boxed, so that those of pulls without cooldowns stay small.
        match candidate.tag() {
            _ if pin.is_some() => Ok(Served::new(current, pin)),
            Some(tag) if is_judged_by_tag(tag, &current) => {
                let history = current.history.as_deref().unwrap_or_default();
                let choice = rules.choose(tag, history, &[]).ok().flatten();
                if let Some((choice, view)) = choice.zip(candidate.permit.registry().upstream(upstream))
                    && is_doubtful_first(candidates, Some(choice))
                    && let Some(previous) = Box::pin(self.history.previous(candidates, &entry, history)).await
                    && !Box::pin(self.confirmations.confirm(&candidate.permit, view, Some(tag), choice.digest)).await
                    && previous
                        .permit
                        .registry()
                        .upstreams
                        .iter()
                        .all(|view| previous.denial_at(view.upstream.id).is_none())
                {
                    return Box::pin(self.keep_previous(previous)).await;
                }
                match Box::pin(self.previous(candidates, rules, &entry, history)).await {
                    Some((previous, held)) => match Box::pin(self.keep_previous(previous)).await {
                        Err(ServeError::Fetch(FetchError::NotFound)) => Err(held.into()),
                        kept => kept,
                    },
                    None => Box::pin(self.select_of_tag(candidate, rules, tag, current)).await,
                }
            }
            _ => {
                let manifest = EntryRef { reference: Reference::Digest(current.manifest.digest), ..entry };
                let notice = Box::pin(self.check_digest(candidates, candidate, rules, &manifest, &current)).await?;
                Ok(Served { notice, ..Served::new(current, None) })
            }
        }
    }

    /// The candidate whose image the name keeps while the tag `entry`, which has taken the name over, is too new. Also
    /// returns the refusal for the case that this image is gone.
    pub async fn previous(
        &self,
        candidates: &Candidates,
        rules: &ImageRules,
        entry: &EntryRef,
        history: &[SeenDigest],
    ) -> Option<(Candidate, Denial)> {
        let tag = entry.reference.tag().filter(|tag| may_be_take_over(candidates, rules, tag, history))?;
        let previous = self.history.previous(candidates, entry, history).await?;
        let upstream = previous.permit.registry().upstreams.first()?.upstream.id;
        let held = rules.holds_all(tag, history).or_else(|| previous.rules_at(upstream)?.holds_all(tag, history))?;
        let refusal = Denial::of_cooldown(held, entry.upstream);
        previous.denial_at(upstream).is_none().then_some((previous, refusal))
    }

    async fn keep_previous(&self, previous: Candidate) -> Result<Served, ServeError> {
        trace::step(|| steps::taken_over(&previous.full_name()));
        let reference = previous.manifest().ok_or(FetchError::NotFound)?;
        let current = self.resolver.manifest(&previous.permit, &reference).await?;
        let served = match previous.rules_at(current.upstream).zip(reference.tag()) {
            Some((rules, tag)) => self.select_of_tag(&previous, rules, tag, current).await?,
            None => Served::new(current, previous.pin().map(Choice::from)),
        };
        Ok(Served { previous: Some(Box::new(previous)), ..served })
    }

    /// Selects the manifest for a tag by the rules. If the selected digest is unconfirmed, or is gone from both the cache
    /// and the upstream, the next acceptable digest is tried.
    async fn select_of_tag(
        &self,
        candidate: &Candidate,
        rules: &ImageRules,
        tag: &Tag,
        current: Resolved,
    ) -> Result<Served, ServeError> {
        let history = current.history.clone().unwrap_or_default();
        let mut unavailable = Vec::new();
        loop {
            let choice =
                rules.choose(tag, &history, &unavailable).map_err(|why| Denial::of_choice(why, current.upstream))?;
            let Some(choice) = choice else { return Ok(Served::new(current, None)) };
            if let Some(view) = candidate.permit.registry().upstream(current.upstream).filter(|_| choice.is_unconfirmed)
                && !self.confirmations.confirm(&candidate.permit, view, Some(tag), choice.digest).await
            {
                trace::step(|| steps::held_is_unconfirmed(choice.digest));
                unavailable.push(choice.digest);
                continue;
            }
            if choice.digest == current.manifest.digest {
                return Ok(Served::new(current, Some(choice)));
            }
            trace::step(|| steps::chosen(choice.reason(), choice.digest));
            match self.resolver.manifest(&candidate.permit, &Reference::Digest(choice.digest)).await {
                Ok(selected) => {
                    let is_stale = matches!(current.status, CacheStatus::Stale { .. });
                    let status =
                        if is_stale || selected.status == CacheStatus::Hit { current.status } else { selected.status };
                    return Ok(Served::new(
                        Resolved { status, age: current.age, history: current.history, ..selected },
                        Some(choice),
                    ));
                }
                Err(FetchError::NotFound) => unavailable.push(choice.digest),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Refuses a manifest that no tag could get.
    async fn check_digest(
        &self,
        candidates: &Candidates,
        candidate: &Candidate,
        rules: &ImageRules,
        manifest: &EntryRef,
        resolved: &Resolved,
    ) -> Result<Option<Notice>, Denial> {
        let view = candidate.permit.registry().upstream(resolved.upstream);
        let Some(view) =
            view.filter(|_| may_refuse(rules, resolved) && rules.blocking(resolved.manifest.digest).is_none())
        else {
            return Ok(None);
        };
        let cached_at = resolved.manifest.created_at;
        let is_young = rules.may_hold(cached_at);
        let age = (is_young || rules.has_checks()).then(|| rules.now().since(cached_at));
        let read = |consistency| self.history.read_tags(candidates, manifest, age, consistency);
        let mut tags = match self.history.tags(candidates, manifest) {
            Some(tags) => tags,
            None => read(Consistency::Local).await.unwrap_or_else(|| self.history.last_tags(candidates, manifest)),
        };
        // Another gateway may just have served a tag with this manifest.
        if !matches!(check(rules, resolved, &tags), Ok(DigestChoice::Serve(_))) {
            tags = read(Consistency::Linearizable).await.unwrap_or(tags);
        }
        let notice = match check(rules, resolved, &tags).map_err(|why| Denial::of_choice(why, resolved.upstream))? {
            DigestChoice::Serve(notice) => notice.cloned(),
            DigestChoice::Confirm { rule, tag, digest } => {
                if !self.confirmations.confirm(&candidate.permit, view, tag.as_ref(), digest).await {
                    return Err(Denial::of_choice(Refused::Unconfirmed(rule), resolved.upstream));
                }
                tags = Arc::new(DigestTags { served_at: rules.now(), ..DigestTags::clone(&tags) });
                self.history.remember(candidates, manifest, Arc::clone(&tags));
                None
            }
        };
        // Otherwise each pull of an old manifest would wait for metadata that is unavailable.
        if !is_young && self.history.tags(candidates, manifest).is_none() {
            self.history.remember(candidates, manifest, tags);
        }
        Ok(notice)
    }
}
