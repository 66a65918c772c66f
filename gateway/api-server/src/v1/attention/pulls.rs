//! Whether pulls succeed, and the item that says so if they do not. The other items explain why.

use roadstead_api::{AttentionItem, AttentionKind, AttentionSeverity, RecentPulls};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::records::story::Cause;
use roadstead_proto::records::story::search::{STORIES_FOUND_MAX, StoryQuery};
use roadstead_records::pull_health::{PULLS_COUNTED_FOR, Tally};

use super::Findings;
use super::item::{Scope, ago, item, subject};
use crate::services::DiagnosisServices;

const SERVE_STORED_IMAGES: &str = "Their images are still stored. If the registry has lost them by mistake, serve them \
                                   for a day with `roadstead upstream update UPSTREAM --on-not-found stale`. ";

/// The recent pulls of the caller's group at this gateway. An admin sees those of all groups.
pub(super) struct Pulls {
    group: Option<GroupId>,
    tally: Tally,
    /// `None` if the cluster has no other gateway.
    gateway: Option<String>,
    has_just_started: bool,
}

impl Pulls {
    pub(super) fn read(services: &DiagnosisServices, scope: &Scope<'_>) -> Self {
        let group = if scope.is_admin { None } else { scope.caller.map(|caller| caller.group) };
        let session = &services.session;
        let gateway = (session.fleet().gateways.len() > 1).then(|| session.gateway().0.clone());
        Self {
            group,
            tally: services.pull_health.tally(group),
            gateway,
            has_just_started: services.pull_health.has_just_started(),
        }
    }

    /// A restart empties the tally. If pulls were failing before it, only the next pull shows whether they still are.
    pub(super) async fn since_restart(&self, services: &DiagnosisServices, scope: &Scope<'_>) -> Findings {
        if !self.has_just_started || self.tally.served + self.tally.failed > 0 {
            return Findings::default();
        }

        let query = StoryQuery { group: self.group, now: scope.now, limit: STORIES_FOUND_MAX, ..StoryQuery::default() };
        let (found, _) = services.stories.search(&query).await;
        let were_failing =
            found.stories.iter().any(|story| story.is_failed_pull && scope.now.since(story.at) < PULLS_COUNTED_FOR);
        let unchecked = were_failing.then(|| "whether the pulls that failed before the restart now succeed".to_owned());
        Findings { unchecked: Vec::from_iter(unchecked), ..Findings::default() }
    }

    pub(super) fn report(&self) -> RecentPulls {
        let Tally { served, failed, .. } = self.tally;
        RecentPulls {
            served,
            failed,
            is_failing: self.tally.is_failing(),
            gateway: self.gateway.clone(),
            has_just_started: self.has_just_started,
        }
    }

    pub(super) fn item(&self) -> Option<AttentionItem> {
        if !self.tally.is_failing() {
            return None;
        }

        let cause = self.tally.most_common_cause()?;
        let summary = format!("Pulls are failing, mostly because {}.", reason(cause));
        let remedy = if cause == Cause::TagDeleted { SERVE_STORED_IMAGES } else { "" };
        let advice = format!(
            "{remedy}The last failure was {}. This item clears within 5 minutes of a fix.",
            ago(self.tally.last_symptom_age)
        );
        Some(AttentionItem {
            subject: subject(None, None, cause.name()),
            command: Some(format!("roadstead why --cause {}", cause.name())),
            ..item(AttentionKind::PullsFailing, AttentionSeverity::Error, summary, advice)
        })
    }
}

/// The words that follow "because".
fn reason(cause: Cause) -> &'static str {
    match cause {
        Cause::Rule => "a rule or recall refuses them",
        Cause::CheckPending => "their images are waiting for a check",
        Cause::SignIn => "the clients' token or sign-in rule no longer works",
        Cause::NotFound | Cause::InvalidRequest => "images that were served before are no longer found",
        Cause::TagDeleted => "an upstream says that tags which it served before are gone",
        Cause::UpstreamUnavailable => "an upstream is unavailable",
        Cause::UpstreamTimeout => "an upstream does not respond in time",
        Cause::UpstreamCredentials | Cause::UpstreamRenewal => "an upstream's credentials do not work",
        Cause::UpstreamRefusal => "an upstream refuses them",
        Cause::RateLimit => "an upstream's rate limit has been reached",
        Cause::DamagedContent => "their content arrives damaged",
        Cause::Overload => "the gateway is overloaded",
        Cause::Storage => "the gateway's disk or object store is failing",
        Cause::Slow => "clients give up waiting",
        _ => "of an error in the gateway, the metadata or an identity provider",
    }
}
