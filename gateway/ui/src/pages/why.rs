//! The page that diagnoses a pull. From the error that a client printed, it finds the recorded steps and the cause of
//! the failure.

use askama::Template;
use axum::Router;
use axum::response::{IntoResponse as _, Redirect};
use axum::routing::get;
use roadstead_api::{
    Cause, CauseCount, FailureGroup, Stage, Story, Time, TrafficFilter, TrafficQuery, TrafficStep, Why, v1,
};
use roadstead_proto::image_reference::with_reference;
use roadstead_proto::records::story::search_terms::SearchTerms;
use roadstead_proto::time::Timestamp;
use serde_json::json;

use crate::components::{Badge, Chart, Form, ImageName, Prose, Series, Sign};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{self, LocalClock};
use crate::pages::upstream_health::HALF_HOUR_MS;
use crate::visit::Visit;

/// Most characters of a pasted text that a page repeats.
const TEXT_CHARACTERS_MAX: usize = 2000;
const CHART_HALF_HOURS: u64 = 24;
/// The time axis has one label for this many half hours, because the chart has room for only three labels.
const HALF_HOURS_OF_A_LABEL: usize = 8;
const INCOMPLETE: &str = "The metadata nodes are not responding, so recent pulls through other gateways are missing.";

pub fn routes() -> Router {
    Router::new().route("/ui/why", get(show).post(show))
}

#[derive(Template)]
#[template(path = "why.html")]
struct WhyPage<'a> {
    visit: &'a Visit,
    badge: Option<Badge>,
    /// The sentence that names the cause. Empty before a search.
    finding: String,
    advice: String,
    action: Option<(&'static str, String)>,
    /// The record of the failed or slow pull that best matches the search.
    story: Option<&'a Story>,
    /// How many requests have failed for the same cause.
    alike: Option<&'a CauseCount>,
    chart: Option<Chart>,
    /// Earlier requests that match the searched text.
    others: &'a [Story],
    /// The list of failures, if no text was searched for.
    groups: &'a [FailureGroup],
    has_more_groups: bool,
    /// A warning that the search may have found another client's pull instead of the visitor's.
    doubt: Option<&'static str>,
    form: Form,
}

/// Explains a failed pull from the error text that the visitor has pasted. The form uses POST, because a pasted log may
/// be too long for a URL, or contain a secret.
async fn show(visit: Visit) -> Result {
    let text = visit.form.optional("text").unwrap_or_else(|| visit.query.text("q").to_owned());
    explain(&visit, &text).await
}

/// The part of a pasted text that a page repeats. It is the end, because clients print the cause after their progress.
pub fn end_of(text: &str) -> &str {
    text.char_indices().nth_back(TEXT_CHARACTERS_MAX - 1).map_or(text, |(start, _)| &text[start..])
}

pub async fn explain(visit: &Visit, text: &str) -> Result {
    // Reading a long log must not delay the pulls that share this thread.
    let pasted = text.to_owned();
    let terms = tokio::task::spawn_blocking(move || SearchTerms::of(&pasted)).await.map_err(PageError::internal)?;
    let terms = Some(terms).filter(|terms| !terms.is_empty()).map(|terms| terms.to_string());
    let query = Fields::of("text", end_of(text)).with("cause", visit.query.text("cause"));
    let fields = json!({ "text": terms.clone().or_else(|| query.optional("text")), "cause": query.optional("cause") });
    let (why, form) = match visit.api.call(v1::WHY.unchecked_fields(fields)).await {
        Ok(why) => (Some(why), Form::new(query.clone())),
        Err(error) if error.status.is_server_error() => return Err(error),
        Err(error) => (None, Form::refused(&query, error)?),
    };

    // After a POST, the browser is redirected to a URL that the visitor can share. That URL contains only the request
    // ID or the search terms, and not the pasted text.
    let is_posted = visit.form.iter().next().is_some();
    if is_posted
        && let Some(why) = &why
        && why.cause.is_some()
        && let Some(terms) = &terms
    {
        let shared = match why.stories.first() {
            Some(story) if why.is_certain => &story.request_id,
            _ => terms,
        };
        return Ok(Redirect::to(&Fields::of("q", shared.trim()).link("/ui/why")).into_response());
    }

    let mut page = WhyPage {
        visit,
        badge: None,
        finding: String::new(),
        advice: "Find out why a pull failed or was slow. Roadstead keeps the steps of these pulls for 7 days."
            .to_owned(),
        action: None,
        story: None,
        alike: None,
        chart: None,
        others: &[],
        groups: why.as_ref().map_or(&[], |why| &why.groups),
        has_more_groups: why.as_ref().is_some_and(|why| why.has_more_groups),
        doubt: why.as_ref().is_some_and(|why| !why.is_complete).then_some(INCOMPLETE),
        form,
    };
    if let Some(why) = &why
        && (query.has("text") || query.has("cause"))
    {
        page.show_findings(why).await?;
    }
    visit.page("Pull diagnosis", &page)
}

impl<'a> WhyPage<'a> {
    async fn show_findings(&mut self, why: &'a Why) -> Result<()> {
        let Some(cause) = why.cause else {
            self.badge = Some(Badge::new(Sign::Dot, "No match"));
            "No recorded failure matches this text.".clone_into(&mut self.finding);
            self.doubt = (!why.is_complete).then_some(INCOMPLETE);
            self.advice.clone_from(&why.advice);
            return Ok(());
        };

        self.story = why.stories.first();
        if why.groups.is_empty() {
            self.others = why.stories.get(1..).unwrap_or_default();
        }
        self.alike = why.last_hour.iter().find(|count| count.cause == cause && count.requests > 1);
        if let (Some(story), Some(_)) = (self.story, self.alike) {
            self.chart = failures_over_time(self.visit, story).await;
        }

        self.doubt = self.doubt_about(why);
        self.form = Form::default();

        let upstreams = self.visit.upstreams().await?;
        let registry = self.story.and_then(|story| story.registry_id);
        let mut upstreams = upstreams
            .iter()
            .filter(|upstream| upstream.registry_ids().any(|id| Some(id) == registry))
            .map(|upstream| &upstream.common);
        let at_fault = self.story.and_then(|story| story.upstream.as_deref());
        let upstream = upstreams.find(|upstream| Some(upstream.name.as_str()) == at_fault);
        let name = upstream.map_or("an upstream".to_owned(), |upstream| format!("“{}”", upstream.name));

        let (reason, advice) = reason_and_advice(cause, &name);
        self.finding = self.finding_for(cause, &reason);
        self.badge = Some(self.badge_for(cause));
        // The advice for missing content depends on what the upstreams have answered, and that for a name which the
        // client has refused on the name.
        let is_specific = is_not_found(cause) || (cause == Cause::InvalidRequest && self.story.is_none());
        let advice = if is_specific { &why.advice } else { advice.unwrap_or(cause.general_advice()) };
        advice.clone_into(&mut self.advice);

        let changeable = upstream.filter(|upstream| self.visit.may_change(upstream.group_id));
        self.action = self.suggested_action(cause, changeable.map(|upstream| upstream.id));
        Ok(())
    }

    fn doubt_about(&self, why: &Why) -> Option<&'static str> {
        let is_certain = why.is_certain || !self.form.values.has("text");
        if !why.is_complete {
            Some(INCOMPLETE)
        } else if !is_certain {
            Some(
                "This is the most recent failure that matches the text, and it may not be yours. If Roadstead is a \
                 mirror, the client may have printed the error from the next registry that it tried.",
            )
        } else {
            None
        }
    }

    fn badge_for(&self, cause: Cause) -> Badge {
        match self.story {
            _ if cause == Cause::Slow => Badge::new(Sign::Warn, "Slow"),
            Some(story) if !story.failed => Badge::new(Sign::Warn, "Succeeded with problems"),
            _ => Badge::new(Sign::Bad, "Failed"),
        }
    }

    fn finding_for(&self, cause: Cause, reason: &str) -> String {
        match self.story {
            _ if cause == Cause::Slow => "The pull succeeded, but it was slow.".to_owned(),
            Some(story) if !story.failed => format!("The pull succeeded, although {reason}."),
            Some(_) if SearchTerms::of(self.visit.query.text("q")).has_no_error() => {
                format!("The log contains no known pull error, but a pull of the same image failed because {reason}.")
            }
            // The summary has the rule's own message, which often says what to use instead, or it says which
            // upstream lacks the image or denies access.
            Some(story) if cause == Cause::Rule || is_not_found(cause) => story.summary.clone(),
            _ => format!("The pull failed because {reason}."),
        }
    }

    /// The label and URL of the page where the visitor can fix `cause`. `upstream` is the ID of the upstream at fault,
    /// if the visitor may change it.
    fn suggested_action(&self, cause: Cause, upstream: Option<u64>) -> Option<(&'static str, String)> {
        let registry = self.story.and_then(|story| story.registry_id);
        match (cause, upstream) {
            (Cause::NotFound | Cause::TagDeleted, Some(id)) => Some(("View upstream", format!("/ui/upstreams/{id}"))),
            (Cause::UpstreamCredentials, Some(id)) => Some(("Update credentials", format!("/ui/upstreams/{id}"))),
            (Cause::UpstreamUnavailable | Cause::UpstreamTimeout | Cause::UpstreamRenewal, Some(id)) => {
                Some(("Test the connection", format!("/ui/upstreams/{id}")))
            }
            (Cause::Rule, Some(id)) => Some(("View filters", format!("/ui/upstreams/{id}#filters"))),
            (Cause::Rule, None) => registry.map(|id| ("View rules", format!("/ui/policy?in={id}"))),
            (Cause::SignIn, _) if self.visit.is_admin() => Some(("View tokens", "/ui/settings/tokens".to_owned())),
            (Cause::Storage | Cause::Gateway, _) if self.visit.is_admin() => {
                Some(("View cluster", "/ui/cluster".to_owned()))
            }
            _ => None,
        }
    }
}

/// A chart of the recent failures at the registry of the failed pull `story`. If a rule refused that pull, the chart
/// shows all refusals by rules, and otherwise all other failures. The statistics have no finer breakdown by cause.
async fn failures_over_time(visit: &Visit, story: &Story) -> Option<Chart> {
    // There is no chart for sign-in failures and invalid requests, because they are rejected before the statistics
    // count them.
    if matches!(story.cause, Cause::SignIn | Cause::InvalidRequest) {
        return None;
    }

    let registry = story.registry_id?;
    let first = (visit.clock.now.0 / HALF_HOUR_MS + 1).saturating_sub(CHART_HALF_HOURS);
    let starts: Vec<_> = (first..first + CHART_HALF_HOURS).map(|index| Timestamp(index * HALF_HOUR_MS)).collect();
    let filter = TrafficFilter { registry_id: Some(registry), ..TrafficFilter::since(Time::from(*starts.first()?)) };
    let query = TrafficQuery::new(filter, TrafficStep::HalfHour);
    let periods = visit.api.call(v1::SHOW_TRAFFIC.fields(&query)).await.ok()?.periods;

    let is_rule = story.cause == Cause::Rule;
    let failures = starts.into_iter().map(|start| {
        let period = periods.iter().find(|period| format::timestamp(&period.start) == start);
        (start, period.map_or(0, |period| if is_rule { period.refused_pulls } else { period.failed_pulls }))
    });
    let name = if is_rule { "refused by a rule" } else { "failed for any reason" };
    chart(name, &failures.collect::<Vec<_>>(), &visit.clock)
}

/// The chart of failed requests per half hour. `None` if no request failed.
fn chart(name: &'static str, failures: &[(Timestamp, u64)], clock: &LocalClock) -> Option<Chart> {
    let time = |start: Timestamp| clock.format(start, "%H:%M");
    let (first, _) = failures.iter().find(|(_, count)| *count > 0)?;
    let total = format::counted(failures.iter().map(|(_, count)| count).sum::<u64>(), "request");
    let times = failures
        .chunks(HALF_HOURS_OF_A_LABEL)
        .flat_map(|chunk| chunk.iter().map(move |(start, _)| (time(chunk[0].0), time(*start))));
    let values = failures.iter().map(|(_, count)| *count as f64).collect();

    Some(Chart {
        title: "Failures in this registry, per half hour".to_owned(),
        summary: format!("Last 12 hours: {total} {name}, starting at about {}.", time(*first)),
        height: 132.0,
        times: times.collect(),
        series: vec![Series { name, fill: "f-bad-soft", line: "l-bad", values }],
        unit: |value| format::count(value as u64),
    })
}

/// Returns the text that completes "The pull failed because …", and optional advice. That advice replaces the API's
/// advice, which is written for users of the command line.
fn reason_and_advice(cause: Cause, upstream: &str) -> (String, Option<&'static str>) {
    let later = Some("The problem is not in your job or your token. Retry the pull later.");
    let (reason, advice) = match cause {
        Cause::UpstreamUnavailable => ("UPSTREAM is unavailable", later),
        Cause::UpstreamTimeout => ("UPSTREAM timed out", later),
        Cause::UpstreamCredentials => ("UPSTREAM rejected Roadstead’s credentials", None),
        Cause::UpstreamRenewal => ("the credentials for UPSTREAM could not be renewed", None),
        Cause::UpstreamRefusal => ("UPSTREAM denied access to this image", None),
        Cause::RateLimit => ("the pull limit of UPSTREAM was reached", later),
        Cause::DamagedContent => ("UPSTREAM sent corrupt content", None),
        Cause::NotFound => ("no upstream has this image", None),
        Cause::TagDeleted => ("UPSTREAM has deleted this tag", None),
        Cause::Rule => ("this image is blocked", None),
        Cause::CheckPending => ("the image was waiting for a check", None),
        Cause::SignIn => ("the client has no valid token", None),
        Cause::InvalidRequest => (
            "the image reference is invalid",
            Some("Each registry’s page shows the prefix to put before an image name."),
        ),
        Cause::Overload => ("the gateway was overloaded", None),
        Cause::Storage => ("the storage is full or unavailable", None),
        Cause::GatewayStopped => ("the gateway was stopped", None),
        Cause::Gateway => ("the gateway had an internal error", None),
        Cause::Slow => ("it was slow", None),
        Cause::ClientDiskFull => ("the client’s disk is full", None),
        Cause::ClientConnection => ("the client cannot reach the server or does not trust its certificate", None),
        Cause::ClientPlainHttp => ("the client refuses plain HTTP", None),
        Cause::ClientPlatform => ("the image is not available for the client’s platform", None),
        Cause::ClientUnpack => ("the client cannot unpack the image", None),
        Cause::ClientSettings => ("the client’s own configuration blocks it", None),
    };
    (reason.replace("UPSTREAM", upstream), advice)
}

fn is_not_found(cause: Cause) -> bool {
    matches!(cause, Cause::NotFound | Cause::TagDeleted)
}

fn image(story: &Story) -> Option<ImageName> {
    let repository = story.name.as_ref().or(story.repository.as_ref())?;
    // The reference is shown only for a manifest request, because the digest of a layer does not identify an image.
    let name = match &story.reference {
        Some(reference) if story.operation == "manifest" => with_reference(repository, reference),
        _ => repository.clone(),
    };
    let name = ImageName::new(name);

    // The image of an invalid request is not linked. The request may have named a registry of another group, whose
    // pages the visitor cannot open.
    Some(if story.cause == Cause::InvalidRequest { name } else { name.linked(story.registry_id) })
}

fn sign(stage: &Stage) -> Sign {
    match stage.cause {
        None => Sign::Dot,
        Some(cause) if is_not_found(cause) => Sign::No,
        Some(Cause::Slow) => Sign::Warn,
        Some(_) => Sign::Bad,
    }
}
