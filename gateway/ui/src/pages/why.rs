//! The page "Why did my pull fail?". From the error that a client printed, it finds the recorded steps and the cause of
//! the failed pull.

use askama::Template;
use axum::Router;
use axum::response::{IntoResponse as _, Redirect};
use axum::routing::get;
use roadstead_api::{Cause, CauseCount, Stage, Story, Time, TrafficFilter, TrafficQuery, TrafficStep, Why, v1};
use roadstead_proto::image_reference::with_reference;
use roadstead_proto::records::story::search_terms::SearchTerms;
use roadstead_proto::time::Timestamp;
use serde_json::json;

use crate::components::{Chart, Form, ImageName, Prose, Series, Sign};
use crate::error::Result;
use crate::fields::Fields;
use crate::format::{self, LocalClock};
use crate::pages::upstream_health::HALF_HOUR_MS;
use crate::visit::Visit;

/// Most characters of a pasted text that a page repeats.
const TEXT_CHARACTERS_MAX: usize = 2000;
const CHART_HALF_HOURS: u64 = 24;
/// The time axis has one label for this many half hours, because the chart has room for only three labels.
const HALF_HOURS_OF_A_LABEL: usize = 8;

pub fn routes() -> Router {
    Router::new().route("/ui/why", get(show).post(show))
}

#[derive(Template)]
#[template(path = "why.html")]
struct WhyPage<'a> {
    visit: &'a Visit,
    headline: String,
    advice: String,
    action: Option<(&'static str, String)>,
    /// The record of the failed or slow pull that best matches the search.
    story: Option<&'a Story>,
    /// How many requests have failed for the same cause.
    alike: Option<&'a CauseCount>,
    chart: Option<Chart>,
    others: &'a [Story],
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
    let terms = Some(SearchTerms::of(text)).filter(|terms| !terms.is_empty()).map(|terms| terms.to_string());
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
        headline: "Why did my pull fail?".to_owned(),
        advice: "Failed and slow pulls are kept for 7 days, with each of their steps.".to_owned(),
        action: None,
        story: None,
        alike: None,
        chart: None,
        others: why.as_ref().map_or(&[], |why| &why.stories),
        doubt: None,
        form,
    };
    if let Some(why) = &why
        && (query.has("text") || query.has("cause"))
    {
        page.show_findings(why).await?;
    }
    visit.page("Why did my pull fail?", &page)
}

impl<'a> WhyPage<'a> {
    async fn show_findings(&mut self, why: &'a Why) -> Result<()> {
        let Some(cause) = why.cause else {
            "No failed pull fits this.".clone_into(&mut self.headline);
            self.advice.clone_from(&why.advice);
            return Ok(());
        };

        self.story = why.stories.first();
        self.others = why.stories.get(1..).unwrap_or_default();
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
            .filter(|upstream| upstream.registry_upstreams.iter().any(|link| Some(link.registry_id) == registry))
            .map(|upstream| &upstream.common);
        let at_fault = self.story.and_then(|story| story.upstream.as_deref());
        let upstream = upstreams.find(|upstream| Some(upstream.name.as_str()) == at_fault);
        let name = upstream.map_or("an upstream".to_owned(), |upstream| format!("“{}”", upstream.name));

        let (reason, advice) = reason_and_advice(cause, &name);
        self.headline = self.headline_for(cause, &reason);
        advice.unwrap_or_else(|| cause.general_advice()).clone_into(&mut self.advice);

        let changeable = upstream.filter(|upstream| self.visit.may_change(upstream.group_id));
        self.action = self.suggested_action(cause, changeable.map(|upstream| upstream.id));
        Ok(())
    }

    fn doubt_about(&self, why: &Why) -> Option<&'static str> {
        let is_certain = why.is_certain || !self.form.values.has("text");
        if !why.is_complete {
            Some("The metadata nodes do not answer, so the newest pulls of other gateways are missing.")
        } else if !is_certain {
            Some(
                "This is the newest failure that fits the text. It may not be yours. If Roadstead is a mirror, the client may have printed the error of its next registry.",
            )
        } else {
            None
        }
    }

    fn headline_for(&self, cause: Cause, reason: &str) -> String {
        match self.story {
            _ if cause == Cause::Slow => "The pull worked, but it was slow.".to_owned(),
            Some(story) if !story.failed => format!("The pull worked, although {reason}."),
            Some(_) if SearchTerms::of(self.visit.query.text("q")).has_no_error() => {
                format!("The log has no known error of a pull. Some pull of its image failed because {reason}.")
            }
            _ => format!("The pull failed because {reason}."),
        }
    }

    /// The label and URL of the page where the visitor can fix `cause`. `upstream` is the ID of the upstream at fault,
    /// if the visitor may change it.
    fn suggested_action(&self, cause: Cause, upstream: Option<u64>) -> Option<(&'static str, String)> {
        let registry = self.story.and_then(|story| story.registry_id);
        match (cause, upstream) {
            (Cause::UpstreamCredentials, Some(id)) => Some(("Replace the password", format!("/ui/upstreams/{id}"))),
            (Cause::UpstreamUnavailable | Cause::UpstreamTimeout | Cause::UpstreamRenewal, Some(id)) => {
                Some(("Test the connection", format!("/ui/upstreams/{id}")))
            }
            (Cause::Rule, Some(id)) => Some(("See the filters", format!("/ui/upstreams/{id}#filters"))),
            (Cause::Rule, None) => registry.map(|id| ("See the rules", format!("/ui/policy?in={id}"))),
            (Cause::SignIn, _) if self.visit.is_admin() => Some(("Create a token", "/ui/settings/tokens".to_owned())),
            (Cause::Storage | Cause::Gateway, _) if self.visit.is_admin() => {
                Some(("See the cluster", "/ui/cluster".to_owned()))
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
    let name = if is_rule { "refused by any rule" } else { "failed for any reason" };
    chart(name, &failures.collect::<Vec<_>>(), visit.clock)
}

/// The chart of failed requests per half hour. `None` if no request failed.
fn chart(name: &'static str, failures: &[(Timestamp, u64)], clock: LocalClock) -> Option<Chart> {
    let time = |start: Timestamp| clock.format(start, "%H:%M");
    let (first, _) = failures.iter().find(|(_, count)| *count > 0)?;
    let total = format::counted(failures.iter().map(|(_, count)| count).sum::<u64>(), "request");
    let times = failures
        .chunks(HALF_HOURS_OF_A_LABEL)
        .flat_map(|chunk| chunk.iter().map(move |(start, _)| (time(chunk[0].0), time(*start))));
    let values = failures.iter().map(|(_, count)| *count as f64).collect();

    Some(Chart {
        title: "This registry, by half hour".to_owned(),
        summary: format!("In 12 hours, {total} {name}, the first in the half hour from {}.", time(*first)),
        height: 132.0,
        times: times.collect(),
        series: vec![Series { name, fill: "f-bad-soft", line: "l-bad", values }],
        unit: |value| format::count(value as u64),
    })
}

/// Returns the text that completes "The pull failed because …", and optional advice. That advice replaces the API's
/// advice, which is written for users of the command line.
fn reason_and_advice(cause: Cause, upstream: &str) -> (String, Option<&'static str>) {
    let later = Some("Nothing is wrong with your job or your token. Pull again later.");
    let (reason, advice) = match cause {
        Cause::UpstreamUnavailable => ("UPSTREAM is unavailable", later),
        Cause::UpstreamTimeout => ("UPSTREAM answers too slowly", later),
        Cause::UpstreamCredentials => ("UPSTREAM refuses our password", None),
        Cause::UpstreamRenewal => ("UPSTREAM gets no new password", None),
        Cause::UpstreamRefusal => ("UPSTREAM refuses this image", None),
        Cause::RateLimit => ("the pull limit of UPSTREAM is used up", later),
        Cause::DamagedContent => ("UPSTREAM sent damaged content", None),
        Cause::NotFound => ("no upstream has this image", None),
        Cause::Rule => ("a rule denies this image", None),
        Cause::CheckPending => ("the image was waiting for a check", None),
        Cause::SignIn => ("the client has no valid token", None),
        Cause::InvalidRequest => {
            ("its address is wrong", Some("The page of a registry shows what to put in front of an image’s name."))
        }
        Cause::Overload => ("the gateway has too many requests", None),
        Cause::Storage => ("the storage is full or fails", None),
        Cause::GatewayStopped => ("the gateway was stopped", None),
        Cause::Gateway => ("the gateway had a fault", None),
        Cause::Slow => ("it was slow", None),
        Cause::ClientDiskFull => ("the client’s disk is full", None),
        Cause::ClientConnection => ("the client does not reach or trust the server that it names", None),
        Cause::ClientPlainHttp => ("the client refuses plain HTTP", None),
        Cause::ClientPlatform => ("the image lacks the client’s platform", None),
        Cause::ClientUnpack => ("the client cannot unpack the image", None),
        Cause::ClientSettings => ("the client’s own setup stops it", None),
    };
    (reason.replace("UPSTREAM", upstream), advice)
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
        Some(Cause::NotFound) => Sign::No,
        Some(Cause::Slow) => Sign::Warn,
        Some(_) => Sign::Bad,
    }
}
