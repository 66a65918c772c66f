//! Applies the rules of a group to the manifest that a candidate has: a denial refuses it, a *pin* answers the tag with
//! a fixed digest, and a *cooldown* withholds a new digest until it has been known for some time.
//!
//! [`ImageRules::choose`] makes the decision. This module supplies the history of the tag, and fetches the selected
//! manifest. A tag without a pin is resolved as it would be without rules, so that its history stays current.

use std::sync::Arc;

use roadstead_access::authorization::{Candidate, Candidates, Denial};
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::oci::manifest;
use roadstead_base::telemetry::steps;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::rule::{Choice, Held, ImageRules, Notice};
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::image::tag_history::{DigestTags, SeenDigest};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::trace;

use crate::fetch::error::FetchError;
use crate::fetch::record::Recorder;
use crate::history_for_cooldowns::CooldownHistory;
use crate::resolve::{ResolveResult, Resolved, Resolver, ServeError};

pub struct PinsAndCooldowns {
    pub resolver: Arc<Resolver>,
    pub recorder: Arc<Recorder>,
    pub history: CooldownHistory,
}

/// The manifest for a client.
#[derive(Debug)]
pub struct Served {
    pub resolved: Resolved,
    /// Whether a rule selected this manifest instead of the tag's current manifest at the upstream. The rule either
    /// pins the tag, or withholds images that are too new.
    pub is_selected: bool,
    /// A message that tells the client how a rule has affected the pull. It is set if a rule pins the tag to a digest,
    /// or if an image is served although it is younger than a rule's minimum age.
    pub notice: Option<Notice>,
    /// The candidate that had the name before, if a cooldown keeps its image because another upstream has taken over.
    pub previous: Option<Box<Candidate>>,
}

impl Served {
    fn new(resolved: Resolved, choice: Option<Choice<'_>>) -> Self {
        let current = resolved.history.as_ref().and_then(|history| history.first());
        let is_selected = choice.is_some_and(|choice| current.is_none_or(|current| current.digest != choice.digest));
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

/// Under a signature tag, only an index passes without a check of its content. Its manifests are checked when a client
/// requests them.
fn is_judged_by_tag(tag: &Tag, resolved: &Resolved) -> bool {
    tag.subject().is_none() || manifest::is_only_index(&resolved.manifest.bytes)
}

/// Decides about a manifest that is requested by digest or by a signature tag. Signatures are never held, unless the
/// tag of an image leads to them. Those of cosign have the configuration of an image, and count only with their tag.
fn check<'a>(rules: &'a ImageRules, resolved: &Resolved, tags: &DigestTags) -> Result<Option<&'a Notice>, Held<'a>> {
    let seen = SeenDigest { digest: resolved.manifest.digest, first_seen_at: resolved.manifest.created_at };
    let bytes = &resolved.manifest.bytes;
    let is_signature = tags.tags.iter().all(|one| one.tag.is_none())
        && manifest::is_statement(bytes)
        && !(tags.tags.is_empty() && manifest::may_run(bytes));
    if is_signature { Ok(None) } else { rules.choose_digest(seen, tags) }
}

impl PinsAndCooldowns {
    /// Answers a manifest request from memory. `None` if that needs I/O, or if a rule refuses the manifest.
    pub fn in_memory(&self, candidates: &Candidates, candidate: &Candidate) -> Option<Served> {
        let (permit, reference) = (&candidate.permit, candidate.reference.as_ref()?);
        if let Some(pin) = candidate.pin() {
            return Some(Served::new(self.resolver.digests.in_memory(permit, &pin.digest)?, Some(pin)));
        }
        let mut choice = None;
        let resolved = match reference {
            Reference::Digest(digest) => self.resolver.digests.in_memory(permit, digest)?,
            Reference::Tag(tag) => self.resolver.tags.in_memory(permit, tag, |upstream, cached| {
                let Some(rules) = candidate.rules_at(upstream) else { return Some(cached.digest) };
                let is_new = may_be_take_over(candidates, rules, tag, &cached.history)
                    && !self.history.is_original(candidates, &permit.entry(upstream, reference.clone()));
                choice =
                    rules.choose(tag, &cached.history).ok().filter(|_| !is_new && rules.denial(Some(tag)).is_none())?;
                Some(choice.map_or(cached.digest, |choice| choice.digest))
            })?,
        };
        let Some(rules) =
            candidate.rules_at(resolved.upstream).filter(|rules| rules.may_hold(resolved.manifest.created_at))
        else {
            return Some(Served::new(resolved, choice));
        };
        if self.recorder.running.contains(&permit.entry(resolved.upstream, reference.clone())) {
            return None;
        }
        if reference.tag().is_some_and(|tag| is_judged_by_tag(tag, &resolved)) {
            return Some(Served::new(resolved, choice));
        }
        let manifest = permit.entry(resolved.upstream, Reference::Digest(resolved.manifest.digest));
        let notice = check(rules, &resolved, &*self.history.tags(candidates, &manifest)?).ok()?.cloned();
        Some(Served { notice, ..Served::new(resolved, None) })
    }

    /// Applies the rules to `current`, the result of looking up [`Candidate::manifest`].
    pub async fn select(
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
        let rules = candidate.rules_at(upstream).filter(|_| candidates.rules().any(ImageRules::has_cooldown));
        let Some((rules, reference)) = rules.zip(candidate.manifest()) else { return Ok(Served::new(current, pin)) };
        // The client's next request may reach another gateway, which must know how the client got this manifest.
        let entry = candidate.permit.entry(upstream, reference);
        self.recorder.running.until_written(&entry).await;
        // The futures are boxed, so that those of pulls without cooldowns stay small.
        match candidate.tag() {
            _ if pin.is_some() => Ok(Served::new(current, pin)),
            Some(tag) if is_judged_by_tag(tag, &current) => {
                let history = current.history.as_deref().unwrap_or_default();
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
                let notice = Box::pin(self.check_digest(candidates, rules, &manifest, &current)).await?;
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
            None => Served::new(current, previous.pin()),
        };
        Ok(Served { previous: Some(Box::new(previous)), ..served })
    }

    /// Selects the manifest for a tag by the rules. If the selected digest is gone from both the cache and the
    /// upstream, an older digest of the tag is tried. A digest that is younger than the rule's minimum age is never
    /// used as that substitute.
    async fn select_of_tag(
        &self,
        candidate: &Candidate,
        rules: &ImageRules,
        tag: &Tag,
        current: Resolved,
    ) -> Result<Served, ServeError> {
        let mut history = current.history.as_deref().unwrap_or_default().to_vec();
        let mut has_passed = false;
        loop {
            let choice =
                match rules.choose(tag, &history).map_err(|held| Denial::of_cooldown(held, current.upstream))? {
                    Some(Choice { digest, rule, is_young: true }) if has_passed => {
                        let seen = history.iter().find(|seen| seen.digest == digest);
                        let until = seen.and_then(|seen| rules.end_of_hold(rule, seen)).unwrap_or(rules.now());
                        return Err(Denial::of_cooldown(Held { rule, until }, current.upstream).into());
                    }
                    Some(choice) if choice.digest != current.manifest.digest => choice,
                    choice => return Ok(Served::new(current, choice)),
                };
            trace::step(|| steps::chosen(choice.rule, choice.digest));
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
                Err(FetchError::NotFound) => {
                    history.retain(|seen| seen.digest != choice.digest);
                    has_passed = true;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Refuses a manifest that no tag could get yet.
    async fn check_digest(
        &self,
        candidates: &Candidates,
        rules: &ImageRules,
        manifest: &EntryRef,
        resolved: &Resolved,
    ) -> Result<Option<Notice>, Denial> {
        if !rules.may_hold(resolved.manifest.created_at) {
            return Ok(None);
        }
        let age = rules.now().since(resolved.manifest.created_at);
        let read = |consistency| self.history.read_tags(candidates, manifest, age, consistency);
        let mut tags = match self.history.tags(candidates, manifest) {
            Some(tags) => tags,
            None => read(Consistency::Local).await.unwrap_or_default(),
        };
        // Another gateway may just have served a tag with this manifest.
        if check(rules, resolved, &tags).is_err() {
            tags = read(Consistency::Linearizable).await.unwrap_or(tags);
        }
        Ok(check(rules, resolved, &tags).map_err(|held| Denial::of_cooldown(held, resolved.upstream))?.cloned())
    }
}
