//! The cleanup policy of a group, its last run, and what it would delete.

use askama::Template;
use axum::Router;
use axum::routing::{get, post};
use roadstead_api::{
    CleanupPolicy, CleanupPolicySpec, CleanupStatus, DeletedImage, FullUpstream, Group, GroupName, Unused, v1, v4,
};
use roadstead_proto::configuration::cleanup_policy::CleanupSettings;
use serde_json::json;

use super::frame::{CLEANUP, Headline};
use super::grant::Groups;
use crate::components::{Excerpt, Form, ImageName, Question, Unavailable};
use crate::error::{PageError, Result, optional};
use crate::fields::Fields;
use crate::format::{self, LocalClock, counted};
use crate::visit::Visit;

const KEEP: &str = "keep_n_days_after_download";
const CADENCES: &[(u16, &str)] =
    &[(1, "every day"), (7, "every 7 days"), (14, "every 14 days"), (30, "every 30 days"), (90, "every 90 days")];

pub fn routes() -> Router {
    Router::new().route(CLEANUP.path, get(show).post(save)).route("/ui/settings/cleanup/delete", post(delete))
}

#[derive(Template)]
#[template(path = "settings/cleanup.html")]
struct CleanupPage<'a> {
    visit: &'a Visit,
    headline: Headline,
    group: &'a Group,
    groups: Groups,
    may_change: bool,
    policy: Option<CleanupPolicy>,
    /// The group and the number of days that the preview is for.
    preview: Form,
    unused: Result<Unused>,
    rows: Excerpt,
    upstreams: Vec<FullUpstream>,
    form: &'a Form,
}

impl CleanupPage<'_> {
    fn upstream_of(&self, image: &DeletedImage) -> &str {
        let mut upstreams = self.upstreams.iter().map(|upstream| &upstream.common);
        upstreams.find(|upstream| upstream.id == image.upstream_id).map_or("", |upstream| &upstream.name)
    }
}

/// The group that the query names by ID or path, or else the visitor's.
async fn read_group(visit: &Visit) -> Result<Group> {
    let wanted = visit.query.optional("group").unwrap_or_else(|| visit.caller.group_id.to_string());
    let mut groups =
        visit.groups().await?.into_iter().filter(|group| visit.is_admin() || group.id == visit.caller.group_id);
    groups.find(|group| group.path == wanted || group.id.to_string() == wanted).ok_or_else(PageError::not_found)
}

async fn read_policy(visit: &Visit, group: &Group) -> Result<Option<CleanupPolicy>> {
    optional(visit.api.call(v4::SHOW_CLEANUP_POLICY.id(GroupName::Id(group.id))).await)
}

fn address(group: &Group) -> String {
    Fields::default().with("group", &group.path).link(CLEANUP.path)
}

async fn show(visit: Visit) -> Result {
    let group = read_group(&visit).await?;
    let policy = read_policy(&visit, &group).await?;
    let defaults = CleanupSettings::default();
    let values = match &policy {
        Some(policy) => Fields::default()
            .with("enabled", policy.enabled)
            .with(KEEP, policy.keep_n_days_after_download)
            .with("cadence", policy.cadence)
            .with("notify_on_success", policy.notify_on_success)
            .with("notify_on_failure", policy.notify_on_failure),
        None => Fields::default()
            .with("enabled", true)
            .with(KEEP, visit.query.parsed("days").unwrap_or(defaults.keep.days()))
            .with("cadence", defaults.cadence.days())
            .with("notify_on_failure", true),
    };
    page(&visit, &group, policy, &Form::new(values)).await
}

async fn page(visit: &Visit, group: &Group, policy: Option<CleanupPolicy>, form: &Form) -> Result {
    let query = Fields::default().with("group_id", group.id).with("days", visit.query.text("days"));
    let fields = json!({ "group_id": group.id, "days": query.optional("days") });
    let unused = visit.api.call(v1::SHOW_UNUSED.unchecked_fields(fields)).await;
    let mut preview = Form::new(query.with("group", &group.path));
    match &unused {
        Ok(unused) => preview.values = preview.values.with("days", unused.days),
        Err(error) => preview.error = Some(error.clone()),
    }
    let images = unused.as_ref().map_or(0, |unused| unused.images.len());
    let groups = Groups::read(visit).await?;
    let upstreams = if images > 0 { visit.upstreams().await? } else { Vec::new() };
    let page = CleanupPage {
        visit,
        headline: headline(&group.path, policy.as_ref(), &visit.clock),
        group,
        groups,
        may_change: visit.may_change(group.id),
        policy,
        preview,
        unused,
        rows: Excerpt::first(10, CLEANUP.path, &visit.query, "images", images),
        upstreams,
        form,
    };
    CLEANUP.form_page(visit, form, &page)
}

fn headline(group: &str, policy: Option<&CleanupPolicy>, clock: &LocalClock) -> Headline {
    let purpose =
        "A cleanup deletes cached images that were not pulled for some time. The next pull downloads them again.";
    let Some(policy) = policy else { return Headline::new(format!("“{group}” has no cleanup policy."), purpose) };
    let next = policy.next_run_at.as_ref().map(|at| clock.format(format::timestamp(at), "%-d %B at %H:%M"));
    let next = next.map(|at| format!("The next run is on {at}.")).unwrap_or_default();
    let days = counted(u64::from(policy.keep_n_days_after_download), "day");
    match policy.status {
        _ if !policy.enabled => Headline::new(format!("The cleanup of “{group}” is turned off."), purpose),
        CleanupStatus::Failed => {
            let cause = policy.failure_message.as_ref().map(|cause| format!("“{cause}”. ")).unwrap_or_default();
            Headline::new(format!("The last cleanup of “{group}” failed."), format!("{cause}{next}"))
        }
        CleanupStatus::Running => Headline::new(format!("A cleanup of “{group}” is running."), purpose),
        CleanupStatus::Scheduled => {
            Headline::new(format!("“{group}” deletes images that were not pulled for {days}."), next)
        }
    }
}

fn verdict(unused: &Unused) -> String {
    let more = if unused.is_complete { "" } else { "at least " };
    match (unused.entries, unused.bytes) {
        (0, _) => format!(
            "Nothing: no image of the group’s own upstreams has been unused for {}.",
            counted(unused.days, "day")
        ),
        (entries, 0) => format!("It would delete {more}{}.", counted(entries, "cache entry")),
        (entries, bytes) => {
            format!("It would delete {more}{}, and free {}.", counted(entries, "cache entry"), format::bytes(bytes))
        }
    }
}

async fn save(visit: Visit) -> Result {
    let group = read_group(&visit).await?;
    let policy = read_policy(&visit, &group).await?;
    let form = &visit.form;
    // The API refuses zero, and names the allowed values.
    let fields = CleanupPolicySpec {
        enabled: Some(form.has("enabled")),
        keep_n_days_after_download: Some(form.parsed(KEEP).unwrap_or(0)),
        cadence: Some(form.parsed("cadence").unwrap_or(0)),
        notify_on_success: Some(form.has("notify_on_success")),
        notify_on_failure: Some(form.has("notify_on_failure")),
    };
    let endpoint = if policy.is_some() { v4::UPDATE_CLEANUP_POLICY } else { v4::CREATE_CLEANUP_POLICY };
    match visit.api.call(endpoint.id(GroupName::Id(group.id)).fields(&fields)).await {
        Ok(_) => visit.done(&address(&group), "The cleanup policy is saved."),
        Err(error) => page(&visit, &group, policy, &Form::refused(form, error)?).await,
    }
}

async fn delete(visit: Visit) -> Result {
    let group = read_group(&visit).await?;
    let question = Question {
        title: "Delete the cleanup policy?".to_owned(),
        consequence: format!(
            "No further cleanup of “{}” runs, and the result of the last one is lost. No image is deleted.",
            group.path
        ),
        keep: "Keep it",
        back: address(&group),
        typed: None,
    };
    if let Some(page) = visit.ask(question)? {
        return Ok(page);
    }
    visit.api.call(v4::DELETE_CLEANUP_POLICY.id(GroupName::Id(group.id))).await?;
    visit.done(&address(&group), "The cleanup policy is deleted.")
}

#[cfg(test)]
mod tests {
    use roadstead_api::Time;
    use roadstead_proto::time::Timestamp;

    use super::*;

    #[test]
    fn the_headline_says_what_the_policy_does_now() {
        let policy = |(enabled, status)| CleanupPolicy {
            group_id: 1,
            enabled,
            keep_n_days_after_download: 30,
            cadence: 7,
            notify_on_success: false,
            notify_on_failure: false,
            next_run_at: None,
            last_run_at: None,
            last_run_deleted_size: 0,
            last_run_deleted_entries_count: 0,
            last_run_detailed_metrics: Default::default(),
            status,
            failure_message: None,
            created_at: Time::default(),
            updated_at: Time::default(),
        };
        for (state, expected) in [
            (None, "“shop” has no cleanup policy."),
            (Some((false, CleanupStatus::Scheduled)), "The cleanup of “shop” is turned off."),
            (Some((true, CleanupStatus::Scheduled)), "“shop” deletes images that were not pulled for 30 days."),
            (Some((true, CleanupStatus::Running)), "A cleanup of “shop” is running."),
            (Some((true, CleanupStatus::Failed)), "The last cleanup of “shop” failed."),
        ] {
            assert_eq!(headline("shop", state.map(policy).as_ref(), &LocalClock::new(Timestamp(0), 0)).text, expected);
        }
    }
}
