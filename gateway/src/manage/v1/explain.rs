//! Explains a pull without asking an upstream (X1): where the image would come from, whether the cached copy is fresh,
//! and who may pull it.

use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::domain::daily::Day;
use roadstead_proto::domain::digest::Digest;
use roadstead_proto::domain::entry::{ContentAccess, Freshness, TagEntry};
use roadstead_proto::domain::epoch::Epoch;
use roadstead_proto::domain::image::{Reference, RepositoryName};
use roadstead_proto::domain::image_reference::ImageReference;
use roadstead_proto::domain::limits;
use roadstead_proto::domain::principal::Role;
use roadstead_proto::domain::query::{Consistency, ContentQuery, ContentView, Grouping, UsageQuery};
use roadstead_proto::domain::registry::{Registry, UpstreamId};
use roadstead_proto::domain::rule;
use roadstead_proto::domain::time::Timestamp;
use roadstead_proto::domain::upstream::Upstream;

use super::pullers::who_may_pull;
use crate::api::{
    self, DecidingRule, ExplainedUpstream, Explanation, ExplanationQuery, FailedPull, Rule, Time, UNKNOWN_NAMESPACE,
    Verdict,
};
use crate::audit;
use crate::audit::read::{AuditFilter, AuditSearch};
use crate::audit::record::{PullLine, RecordBody};
use crate::auth::Principal;
use crate::manage::endpoint::Endpoint;
use crate::manage::error::ApiError;
use crate::manage::reply::Reply;
use crate::manage::request::Call;
use crate::manage::serve::Route;
use crate::meta::snapshot::{RegistryView, Snapshot, UpstreamView};
use crate::policy::{self, Denial, Permit, PermitError, PullTarget};
use crate::resolve::PullForecast;

pub(super) fn routes() -> Vec<Route> {
    vec![Route::with(
        Endpoint::get("X1", "/api/v1/explain", "Explain where an image would come from, and who may pull it")
            .may_miss()
            .answers::<Explanation>(),
        explain,
    )]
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
    /// The upstreams that have delivered the tag, with their epochs at that time.
    tagged: Vec<(UpstreamId, Epoch)>,
    digest: Option<Digest>,
    content: ContentView,
}

async fn explain(call: Call, ExplanationQuery { registry_id, image }: ExplanationQuery) -> Result<Reply, ApiError> {
    let named: ImageReference = image.parse().map_err(|error| ApiError::Malformed(format!("image {error}")))?;
    let reference = named.reference_or_latest();
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, registry_id)?;
    // A pull uses the snapshot of this gateway, so the snapshot must include the configuration above.
    call.manage.snapshots.wait_for(configuration.revision).await;
    let snapshot = call.manage.snapshots.current();
    let view = snapshot.registries.get(&registry.id).ok_or(ApiError::NotFound)?;
    let (repository, explained) = explain_name(&call, &snapshot, view, &named, &reference).await?;
    let may_see = call.caller.has_role(Role::Maintainer, registry.group);
    let last_failure = if may_see { last_failure(&call, &registry, &repository, &reference).await } else { None };
    let body = Explanation {
        image,
        needs_token: !policy::is_open(&registry, call.manage.anonymous_pull.is_possible()),
        who_may_pull: may_see.then(|| who_may_pull(&call, &configuration, registry.group)),
        last_failure,
        ..explained
    };
    Reply::json(&body)
}

/// Explains the first meaning of a name that is cached, else its first meaning.
async fn explain_name(
    call: &Call,
    snapshot: &Snapshot,
    view: &RegistryView,
    image: &ImageReference,
    reference: &Reference,
) -> Result<(RepositoryName, Explanation), ApiError> {
    let asker = Principal::Authenticated(call.caller.clone());
    let mut first = None;
    for target in PullTarget::of_image(view, image, reference.tag()) {
        let repository = target.repository.clone();
        let named = target.namespace.and_then(|namespace| view.namespaces.get(namespace));
        let permit = match policy::decide(snapshot, &asker, target, call.manage.anonymous_pull.is_possible()) {
            Ok(permit) => Ok(permit),
            Err(PermitError::Rule(denial)) => Err(denial),
            Err(PermitError::UnknownNamespace) => {
                let host = image.namespace.as_ref().map_or("", |namespace| namespace.as_str());
                return Err(ApiError::field("image", format!("cannot be pulled: {UNKNOWN_NAMESPACE}{host}")));
            }
            Err(PermitError::UnknownRegistry | PermitError::SignIn) => return Err(ApiError::NotFound),
        };
        // A name with a host concerns only the upstream that serves the host.
        let asked = named.map(|named| permit.as_ref().map_or(&**named, Permit::registry)).unwrap_or(view);
        let explained = find(call, asked, &repository, reference, permit.clone()).await?.explained(call);
        if explained.answered_by.is_some() {
            return Ok((repository, explained));
        }
        first.get_or_insert((repository, explained));
    }
    first.ok_or(ApiError::NotFound)
}

/// How far back to search for a failed pull, and how long the search may take while the client waits.
const FAILURES_OF: Duration = Duration::from_secs(24 * 3600);
const LOOK_FOR: Duration = Duration::from_secs(2);
/// For how many days a group sees what is cached of an image that it pulled through an upstream of another group.
const OWN_PULLS_OF_DAYS: u32 = 30;

async fn last_failure(
    call: &Call,
    registry: &Registry,
    repository: &RepositoryName,
    reference: &Reference,
) -> Option<FailedPull> {
    let between = if reference.digest().is_some() { '@' } else { ':' };
    let filter = AuditFilter {
        kind: Some(audit::read::RecordKind::Pull),
        registry: Some(registry.id.0),
        image: format!("{repository}{between}{reference}").parse().ok(),
        failed: true,
        ..AuditFilter::default()
    };
    filter.image.as_ref()?;
    let now = call.manage.clock.now();
    // Records of several images match too, and say nothing about this one.
    let query = AuditSearch { from: now.before(FAILURES_OF), to: Timestamp(now.0 + 1), filter, skip: 0, take: 100 };
    let read = call.manage.audit_reader.read(call.caller.group, &query);
    let found = tokio::time::timeout(LOOK_FOR, read).await.ok()?.ok()?;
    found.records.into_iter().find_map(|record| match record.body {
        RecordBody::Pull(PullLine { image, status, error, .. }) if image == repository.as_str() => {
            let (at, request_id, gateway) = (record.at, record.request_id, record.gateway);
            Some(FailedPull { at, request_id, gateway, status, error })
        }
        _ => None,
    })
}

/// The upstreams of other groups from which the caller's group has not pulled the image in the last days. What is cached of them
/// would show which images the other groups use.
async fn hidden_upstreams(
    call: &Call,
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
    let configuration = call.configuration().await?;
    let of_group = configuration.registries.iter().filter(|other| other.group == registry.registry.group);
    let today = Day::of(call.manage.clock.now());
    let mut query = UsageQuery {
        from: today.before(OWN_PULLS_OF_DAYS),
        to: today.after(1),
        registries: Some(of_group.map(|registry| registry.id).collect()),
        image: repository.as_str().parse().ok(),
        group_by: Some(Grouping::Image),
        page: 1,
        per_page: limits::USAGE_PER_PAGE_MAX,
    };
    loop {
        let page = call.manage.meta.daily_usage(&query, Consistency::Local).await?;
        for row in &page.rows {
            let is_pulled = row.repository.as_ref() == Some(repository) && row.tag.as_ref() == Some(tag);
            hidden.retain(|upstream| !is_pulled || row.upstream != Some(*upstream));
        }
        if !page.has_next || hidden.is_empty() {
            return Ok(hidden);
        }
        query.page += 1;
    }
}

async fn find<'a>(
    call: &Call,
    registry: &'a RegistryView,
    repository: &'a RepositoryName,
    reference: &'a Reference,
    permit: Result<Permit, Arc<Denial>>,
) -> Result<Findings<'a>, ApiError> {
    let meta = &call.manage.meta;
    let hidden = hidden_upstreams(call, registry, repository, reference).await?;
    let (mut foreseen, mut tagged) = (PullForecast::default(), Vec::new());
    if let Reference::Tag(tag) = reference {
        if let Ok(permit) = &permit {
            foreseen = call.manage.resolver.forecast(permit, tag).await;
            foreseen.copy.take_if(|(_, upstream, _)| hidden.contains(upstream));
            // A hidden upstream that need not be asked would show that another group has asked it.
            if foreseen.copy.is_none() {
                let mut allowed = permit.registry().upstreams.iter().map(|view| view.upstream.id);
                foreseen.asks = allowed.find(|upstream| hidden.contains(upstream) || foreseen.asks == Some(*upstream));
            }
        }
        let shown = registry.upstreams.iter().filter(|view| !hidden.contains(&view.upstream.id));
        for upstream in shown.map(|view| &view.upstream) {
            let entry = meta.tag_entry(upstream.id, repository, tag, Consistency::Local).await?;
            tagged.extend(entry.map(|entry| (upstream.id, entry.upstream_epoch)));
        }
        foreseen.not_here.retain(|upstream| !hidden.contains(upstream));
    }
    let digest = match reference {
        Reference::Digest(digest) => Some(*digest),
        Reference::Tag(_) => foreseen.copy.as_ref().map(|(_, _, entry)| entry.digest),
    };
    let content = match digest {
        Some(digest) => {
            let upstreams = registry.upstreams.iter().map(|view| view.upstream.id);
            let upstreams = upstreams.filter(|upstream| !hidden.contains(upstream)).collect();
            let region = call.manage.region.clone();
            let query = ContentQuery { upstreams, repository: repository.clone(), digest, region };
            meta.content(&query, Consistency::Local).await?
        }
        None => ContentView::default(),
    };
    Ok(Findings { registry, repository, reference, permit, foreseen, tagged, digest, content })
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

    /// The caller fills in `image`, `needs_token`, `who_may_pull` and `last_failure`.
    fn explained(&self, call: &Call) -> Explanation {
        let access = self.access();
        let is_here = self.content.location.is_some() || !self.content.elsewhere.is_empty();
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
            refused: self.permit.as_ref().err().map(|denial| denial.to_string()),
            digest: self.digest.map(|digest| digest.to_string()),
            size: access.map(|(_, access)| access.size),
            media_type: access.map(|(_, access)| access.media_type.to_string()),
            freshness,
            checked_at: entry.map(|entry| entry.checked_at.into()),
            fresh_until: entry.and_then(|entry| self.fresh_until(call, answered_by?, entry)),
            answered_by: answered_by.map(|id| id.0),
            asked_first: asked_first.map(|id| id.0),
            stored: self.content.location.is_some() && access.is_some(),
            upstreams: (1..).zip(&self.registry.upstreams).map(|(at, view)| self.upstream(at, view)).collect(),
            needs_token: true,
            who_may_pull: None,
            last_failure: None,
        }
    }

    fn fresh_until(&self, call: &Call, upstream: UpstreamId, entry: &TagEntry) -> Option<Time> {
        let view = self.registry.upstream(upstream)?;
        let validity = call.manage.client.validity(view, entry.checked_at, call.manage.clock.now());
        // Once the upstream no longer has the tag, every pull asks it again.
        let gone = entry.gone_since.map(Time::from);
        gone.or_else(|| (!validity.is_zero()).then(|| entry.checked_at.after(validity).into()))
    }

    fn upstream(&self, position: usize, view: &UpstreamView) -> ExplainedUpstream {
        let Upstream { id, settings, epoch, .. } = &view.upstream;
        let verdict = rule::decide_on_tag(&settings.rules, self.repository, self.reference.tag());
        let rule =
            |at: usize| Some(DecidingRule { index: at + 1, rule: Rule::from(settings.rules.as_slice().get(at)?) });
        let has_access = self.content.upstreams.iter().any(|at| at.upstream == *id && at.access.is_some());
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
            cached: self.tagged.contains(&(*id, *epoch)) || has_access,
            reserved: self.tagged.iter().any(|(upstream, then)| upstream == id && then != epoch),
            not_here: self.foreseen.not_here.contains(id),
        }
    }
}
