//! Explains a pull without asking an upstream (X1): where the image would come from, whether the cached copy is fresh,
//! and who may pull it.

mod pullers;
mod stored_images;

use std::sync::Arc;

use roadstead_access::authentication::Principal;
use roadstead_access::authorization::{self, Denial, Permit, PermitError, PullTarget};
use roadstead_api::{
    self as api, DecidingRule, ExplainedUpstream, Explanation, ExplanationQuery, Rule, Time, Verdict, v1,
};
use roadstead_base::metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_base::telemetry::steps;
use roadstead_cache::resolve::PullForecast;
use roadstead_proto::cache::entry::{ContentAccess, Freshness, TagEntry};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::day::Day;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image::reference::ImageReference;
use roadstead_proto::metadata::query::{Consistency, ContentQuery, ContentView};
use roadstead_proto::records::statistics::{Series, StatisticsQuery};

use self::pullers::who_may_pull;
use self::stored_images::ImageContent;
use super::recent_pulls::{last_deletion, last_failure};
use crate::call::DiagnosisCall;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;
use crate::v1::settings::upstreams::failure;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::with(v1::EXPLAIN, explain)]
}

fn freshness_name(freshness: Freshness) -> api::Freshness {
    match freshness {
        Freshness::Fresh => api::Freshness::Fresh,
        Freshness::Stale => api::Freshness::Stale,
        Freshness::Expired => api::Freshness::Expired,
    }
}

/// What a pull would do, and what is cached of the image.
struct Findings<'a> {
    registry: &'a RegistryView,
    repository: &'a RepositoryName,
    reference: &'a Reference,
    /// The upstreams that the rules allow, or why there is none.
    permit: Result<Permit, Arc<Denial>>,
    /// Empty for a digest.
    foreseen: PullForecast,
    hidden: Vec<UpstreamId>,
    /// The upstreams that have delivered the tag.
    tagged: Vec<(UpstreamId, TagCopy)>,
    digest: Option<Digest>,
    content: ContentView,
    image: ImageContent,
}

/// What is left of a tag that an upstream has delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TagCopy {
    Cached(Digest),
    /// Only the tag, without its manifest.
    Evicted,
    /// The tag is of an earlier epoch.
    Reserved,
}

async fn explain(
    call: DiagnosisCall,
    ExplanationQuery { registry_id, image }: ExplanationQuery,
) -> Result<Reply, ApiError> {
    let named: ImageReference = image.parse().map_err(|error| ApiError::Malformed(format!("image {error}")))?;
    let reference = named.reference_or_latest();
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, registry_id)?;
    // A pull uses the snapshot of this gateway, so the snapshot must include the configuration above.
    call.common.snapshots.wait_for(configuration.revision).await;
    let snapshot = call.common.snapshots.current();
    let view = snapshot.registries.get(&registry.id).ok_or(ApiError::NotFound)?;
    let (repository, explained, digests) =
        explain_name(&call, &snapshot, view, &snapshot.locate(view, named), &reference).await?;
    let may_see = call.caller.has_role(Role::Maintainer, registry.group);
    let references: Vec<_> = digests.into_iter().map(Reference::Digest).chain([reference.clone()]).collect();
    let last_failure = if may_see { last_failure(&call, registry.id, &repository, &references).await } else { None };
    let mut body = Explanation {
        image,
        needs_token: !authorization::is_open(&registry, call.common.anonymous_pull.is_possible()),
        who_may_pull: may_see.then(|| who_may_pull(&call, &configuration, registry.group)),
        last_failure,
        ..explained
    };
    if may_see && body.upstreams.iter().all(|upstream| !upstream.cached && !upstream.evicted) {
        body.deletion = last_deletion(&call, registry.group, &repository, &reference).await;
    }
    let failing = call.services.failures.sources();
    for explained in &mut body.upstreams {
        let upstream = view.upstream(UpstreamId(explained.id));
        explained.failure = upstream.and_then(|view| failure(&call, &configuration, &failing, &view.upstream));
    }
    Reply::json(&body)
}

/// Explains the image that a pull of a name gets, as far as that is known. Also returns the digests of the image's parts.
async fn explain_name(
    call: &DiagnosisCall,
    snapshot: &Snapshot,
    view: &Arc<RegistryView>,
    image: &ImageReference,
    reference: &Reference,
) -> Result<(RepositoryName, Explanation, Vec<Digest>), ApiError> {
    let asker = Principal::Authenticated(call.caller.clone());
    let target = PullTarget::of_image(view, image, reference.tag());
    let named = view.for_host(target.namespace).unwrap_or(view);
    let mut permit = match authorization::decide(snapshot, &asker, target, call.common.anonymous_pull.is_possible()) {
        Ok(permit) => Ok(permit),
        Err(PermitError::Rule(denial)) => Err(denial),
        Err(PermitError::UnknownNamespace) if let Some(host) = &image.namespace => {
            return Err(ApiError::field(
                "image",
                format!("cannot be pulled: {}", api::unknown_host(host, view.registry.id.0)),
            ));
        }
        Err(_) => return Err(ApiError::NotFound),
    };
    let mut repository = permit.as_ref().map_or(&image.repository, Permit::repository).clone();
    if let Ok(word) = &permit
        && let Some(official) = call.services.resolver.official.recorded(word, reference).await
    {
        repository = official.repository().clone();
        permit = official.denial().cloned().map_or(Ok(official), Err);
    }
    // A name with a host concerns only the upstream that serves the host.
    let asked = permit.as_ref().map(Permit::registry).ok().filter(|asked| asked.is_narrowed).unwrap_or(named);
    let findings = find(call, asked, &repository, reference, permit.clone()).await?;
    let mut explained = findings.explained(call);
    if explained.answered_by.is_none()
        && let Some(official) = permit.as_ref().ok().and_then(|word| word.official(reference.tag()))
    {
        explained.steps.push(api::Step::foreseen(steps::else_official(official.repository().as_str())));
    }
    let digests = findings.image.digests;
    Ok((repository, explained, digests))
}

/// For how many days a group sees what is cached of an image that it pulled through an upstream of another group.
const OWN_PULLS_OF_DAYS: u32 = 30;

/// The upstreams of other groups from which the caller's group has not pulled the image in the last days. What is cached of them
/// would show which images the other groups use.
async fn hidden_upstreams(
    call: &DiagnosisCall,
    registry: &RegistryView,
    repository: &RepositoryName,
    reference: &Reference,
) -> Result<Vec<UpstreamId>, ApiError> {
    let of_others = registry.upstreams.iter().filter(|view| !call.caller.can_see(view.upstream.group));
    let mut hidden: Vec<UpstreamId> = of_others.map(|view| view.upstream.id).collect();
    if hidden.is_empty() {
        return Ok(hidden);
    }
    // Pulls by digest are only counted for the repository, so they do not show that the group has pulled this one.
    let Some(tag) = reference.tag() else { return Ok(hidden) };
    let today = Day::of(call.common.clock.now());
    let query = StatisticsQuery {
        group: Some(registry.registry.group.0),
        image: Some(format!("{repository}:{tag}")),
        by_upstream: true,
        by_image: true,
        ..StatisticsQuery::total(Series::Images, today.before(OWN_PULLS_OF_DAYS).start(), today.after(2).start())
    };
    let mut rows = call.common.meta.statistics(&query, Consistency::Local).await?.rows;
    // The filter also matches repositories whose name only ends like this one.
    rows.retain(|row| row.repository == repository.as_str());
    hidden.retain(|upstream| rows.iter().all(|row| row.upstream != Some(upstream.0)));
    Ok(hidden)
}

async fn find<'a>(
    call: &DiagnosisCall,
    registry: &'a RegistryView,
    repository: &'a RepositoryName,
    reference: &'a Reference,
    permit: Result<Permit, Arc<Denial>>,
) -> Result<Findings<'a>, ApiError> {
    let meta = &call.common.meta;
    let hidden = hidden_upstreams(call, registry, repository, reference).await?;
    let content_of = async |digest, upstreams| {
        let query =
            ContentQuery { upstreams, repository: repository.clone(), digest, region: call.common.region.clone() };
        meta.content(&query, Consistency::Local).await
    };
    let shown = |views: &[Arc<UpstreamView>]| -> Vec<_> {
        views.iter().filter(|view| !hidden.contains(&view.upstream.id)).cloned().collect()
    };
    let mut foreseen = PullForecast::default();
    let mut tagged = Vec::new();
    if let Reference::Tag(tag) = reference {
        if let Ok(permit) = &permit {
            foreseen = call.services.resolver.forecast(permit, tag).await;
            foreseen.copy.take_if(|(_, upstream, _)| hidden.contains(upstream));
            // A hidden upstream that need not be asked would show that another group has asked it.
            if foreseen.copy.is_none() {
                let mut allowed = permit.registry().upstreams.iter().map(|view| view.upstream.id);
                foreseen.asks = allowed.find(|upstream| hidden.contains(upstream) || foreseen.asks == Some(*upstream));
            }
        }
        for view in shown(&registry.upstreams) {
            let id = view.upstream.id;
            let Some(entry) = meta.tag_entry(id, repository, tag, Consistency::Local).await? else { continue };
            let content = content_of(entry.digest, vec![id]).await?;
            let is_stored = is_in_a_region(&content) && content.upstreams.iter().any(|at| at.access.is_some());
            // A manifest that is not stored yet is served from memory.
            let is_served = matches!(foreseen.copy, Some((Freshness::Fresh | Freshness::Stale, by, _)) if by == id);
            let copy = if entry.upstream_epoch != view.upstream.epoch {
                TagCopy::Reserved
            } else if is_stored || is_served {
                TagCopy::Cached(entry.digest)
            } else {
                TagCopy::Evicted
            };
            tagged.push((id, copy));
        }
        foreseen.copy.take_if(|(_, upstream, _)| tagged.contains(&(*upstream, TagCopy::Evicted)));
        foreseen.not_here.retain(|upstream| !hidden.contains(upstream));
    }
    // A copy is stored although a pull asks a higher upstream first.
    let first_cached = tagged.iter().find_map(|(upstream, copy)| match copy {
        TagCopy::Cached(digest) if permit.as_ref().is_ok_and(|permit| permit.allows(*upstream)) => Some(*digest),
        _ => None,
    });
    let digest = match reference {
        Reference::Digest(digest) => Some(*digest),
        Reference::Tag(_) => foreseen.copy.as_ref().map(|(_, _, entry)| entry.digest).or(first_cached),
    };
    let content = match digest {
        Some(digest) => {
            content_of(digest, shown(&registry.upstreams).iter().map(|view| view.upstream.id).collect()).await?
        }
        None => ContentView::default(),
    };
    let image = match (&permit, digest) {
        (Ok(permit), Some(digest)) => {
            stored_images::look_up(call, permit, &shown(&permit.registry().upstreams), digest).await?
        }
        _ => ImageContent::default(),
    };
    Ok(Findings { registry, repository, reference, permit, foreseen, hidden, tagged, digest, content, image })
}

fn is_in_a_region(content: &ContentView) -> bool {
    content.location.is_some() || !content.elsewhere.is_empty()
}

impl Findings<'_> {
    /// The upstreams that may be asked, in order.
    fn allowed(&self) -> &[Arc<UpstreamView>] {
        self.permit.as_ref().map_or(&[], |permit| &permit.registry().upstreams)
    }

    /// The first allowed upstream with a content access record for the digest.
    fn access(&self) -> Option<(UpstreamId, &ContentAccess)> {
        let is_allowed = |id: UpstreamId| self.allowed().iter().any(|view| view.upstream.id == id);
        let mut with_access = self.content.upstreams.iter().filter(|at| is_allowed(at.upstream));
        with_access.find_map(|at| Some((at.upstream, at.access.as_ref()?)))
    }

    /// The caller fills in `image`, `needs_token`, `who_may_pull` and the failures.
    fn explained(&self, call: &DiagnosisCall) -> Explanation {
        let access = self.access();
        let is_here = is_in_a_region(&self.content);
        let first = || self.allowed().first().map(|view| view.upstream.id);
        let (freshness, answered_by, asked_first) = match (self.reference, &self.foreseen.copy) {
            // The content of a digest never changes, so a stored copy is always fresh.
            (Reference::Digest(_), _) => match access.filter(|_| is_here) {
                Some((upstream, _)) => (api::Freshness::Fresh, Some(upstream), None),
                None => (api::Freshness::Absent, None, first()),
            },
            (Reference::Tag(_), Some((freshness, upstream, _))) => {
                (freshness_name(*freshness), Some(*upstream), self.foreseen.asks)
            }
            (Reference::Tag(_), None) => (api::Freshness::Absent, None, self.foreseen.asks),
        };
        let entry = self.foreseen.copy.as_ref().map(|(_, _, entry)| entry);
        Explanation {
            registry_id: self.registry.registry.id.0,
            image: String::new(),
            repository: self.repository.to_string(),
            reference: match self.reference {
                Reference::Tag(tag) => tag.to_string(),
                Reference::Digest(digest) => digest.to_string(),
            },
            steps: self.steps(freshness, asked_first),
            refused: self.permit.as_ref().err().map(|denial| denial.to_string()),
            digest: self.digest.map(|digest| digest.to_string()),
            size: access.map(|(_, access)| access.size),
            media_type: access.map(|(_, access)| access.media_type.to_string()),
            freshness,
            checked_at: entry.map(|entry| entry.checked_at.into()),
            fresh_until: entry.and_then(|entry| self.fresh_until(call, answered_by?, entry, freshness)),
            answered_by: answered_by.map(|id| id.0),
            asked_first: asked_first.map(|id| id.0),
            stored: self.content.location.is_some() && access.is_some(),
            stored_elsewhere: !self.content.elsewhere.is_empty() && access.is_some(),
            stored_images: self.image.images.clone(),
            upstreams: (1..).zip(&self.registry.upstreams).map(|(at, view)| self.upstream(at, view)).collect(),
            needs_token: true,
            who_may_pull: None,
            last_failure: None,
            deletion: None,
        }
    }

    /// What a pull would do, in the words of its story.
    fn steps(&self, freshness: api::Freshness, asked_first: Option<UpstreamId>) -> Vec<api::Step> {
        let mut all = match &self.permit {
            Ok(permit) => permit.steps(),
            Err(denial) => return vec![api::Step::foreseen(steps::denied(denial))],
        };
        let allowed = || self.allowed().iter().map(|view| &view.upstream);
        match (freshness, asked_first) {
            (api::Freshness::Fresh, None) => all.push(steps::cached()),
            (api::Freshness::Absent, _) if allowed().any(|upstream| self.hidden.contains(&upstream.id)) => {}
            (api::Freshness::Absent, _) if self.digest.is_none() || self.reference.tag().is_none() => {
                all.push(steps::not_cached());
            }
            _ => all.push(steps::unconfirmed()),
        }
        if freshness != api::Freshness::Fresh {
            let before = allowed().take_while(|upstream| Some(upstream.id) != asked_first);
            let missing = before.filter(|upstream| self.foreseen.not_here.contains(&upstream.id));
            all.extend(missing.map(|upstream| steps::not_here(&upstream.settings.name)));
        }
        let first = allowed().find(|upstream| Some(upstream.id) == asked_first);
        all.extend(first.map(|upstream| steps::asked(&upstream.settings.name)));
        all.into_iter().map(api::Step::foreseen).collect()
    }

    fn fresh_until(
        &self,
        call: &DiagnosisCall,
        upstream: UpstreamId,
        entry: &TagEntry,
        freshness: api::Freshness,
    ) -> Option<Time> {
        let view = self.registry.upstream(upstream)?;
        let validity = call.services.client.validity(view, entry.checked_at, call.common.clock.now());
        // Once the upstream no longer has the tag, every pull asks it again.
        let until = entry.gone_since.or_else(|| (!validity.is_zero()).then(|| entry.checked_at.after(validity)))?;
        // A new password, or an image that the upstream has deleted, ends the validity early.
        (freshness == api::Freshness::Fresh || until <= call.common.clock.now()).then(|| until.into())
    }

    fn upstream(&self, position: usize, view: &UpstreamView) -> ExplainedUpstream {
        let Upstream { id, settings, .. } = &view.upstream;
        let verdict = view.policy.decide(self.repository, self.reference.tag());
        let rule =
            |at: usize| Some(DecidingRule { index: at + 1, rule: Rule::from(settings.rules.as_slice().get(at)?) });
        let has_access = self.content.upstreams.iter().any(|at| at.upstream == *id && at.access.is_some());
        let copy = self.tagged.iter().find(|(upstream, _)| upstream == id).map(|(_, copy)| *copy);
        ExplainedUpstream {
            id: id.0,
            name: settings.name.clone(),
            url: settings.url.to_string(),
            position,
            verdict: match &self.permit {
                _ if !verdict.allowed => Verdict::Denied,
                Ok(permit) if permit.allows(*id) => Verdict::Allowed,
                _ => Verdict::NotOwner,
            },
            rule: verdict.rule.and_then(rule),
            cached: matches!(copy, Some(TagCopy::Cached(_))) || (has_access && is_in_a_region(&self.content)),
            reserved: copy == Some(TagCopy::Reserved),
            evicted: copy == Some(TagCopy::Evicted),
            hidden: self.hidden.contains(id),
            failure: None,
            not_here: self.foreseen.not_here.contains(id),
        }
    }
}
