//! The page of a group's cleanup policy, which deletes images that were not pulled for some days. It also shows the
//! last run.

use askama::Template;
use roadstead_api::{CleanupPolicy, CleanupPolicySpec, Group, GroupName, v4};
use roadstead_proto::configuration::cleanup_policy::CleanupSettings;

use super::frame::{CLEANUP, Headline};
use crate::components::{Form, Question};
use crate::error::{PageError, Result, optional};
use crate::fields::Fields;
use crate::format::{self, LocalClock, counted};
use crate::visit::Visit;

const KEEP: &str = "keep_n_days_after_download";
const CADENCES: &[(u16, &str)] =
    &[(1, "every day"), (7, "every 7 days"), (14, "every 14 days"), (30, "every 30 days"), (90, "every 90 days")];

#[derive(Template)]
#[template(path = "settings/cleanup.html")]
struct CleanupPage<'a> {
    visit: &'a Visit,
    headline: Headline,
    group: &'a Group,
    may_change: bool,
    policy: Option<CleanupPolicy>,
    form: &'a Form,
}

/// Reads the group that the query parameter `group` names by ID or path. The default is the visitor's own group.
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
    Fields::of("group", &group.path).link(CLEANUP.path)
}

pub async fn show(visit: Visit) -> Result {
    let group = read_group(&visit).await?;
    let policy = read_policy(&visit, &group).await?;

    let defaults = CleanupSettings::default();
    let values = match &policy {
        Some(policy) => Fields::of("enabled", policy.enabled)
            .with(KEEP, policy.keep_n_days_after_download)
            .with("cadence", policy.cadence)
            .with("notify_on_success", policy.notify_on_success),
        None => Fields::of("enabled", true).with(KEEP, defaults.keep.days()).with("cadence", defaults.cadence.days()),
    };

    render_form(&visit, &group, policy, &Form::new(values))
}

fn render_form(visit: &Visit, group: &Group, policy: Option<CleanupPolicy>, form: &Form) -> Result {
    let headline = headline(&group.path, policy.as_ref(), &visit.clock);
    let page = CleanupPage { visit, headline, group, may_change: visit.may_change(group.id), policy, form };
    CLEANUP.form_page(visit, form, &page)
}

fn headline(group: &str, policy: Option<&CleanupPolicy>, clock: &LocalClock) -> Headline {
    let purpose =
        "A cleanup deletes cached images that were not pulled for some time. The next pull downloads them again.";
    let Some(policy) = policy else { return Headline::new(format!("“{group}” has no cleanup policy."), purpose) };

    let next = match &policy.next_run_at {
        Some(at) => format!("The next run is on {}.", clock.format(format::timestamp(at), "%-d %B at %H:%M")),
        None => String::new(),
    };
    let days = counted(u64::from(policy.keep_n_days_after_download), "day");
    if policy.enabled {
        Headline::new(format!("“{group}” deletes images that were not pulled for {days}."), next)
    } else {
        Headline::new(format!("The cleanup of “{group}” is turned off."), purpose)
    }
}

pub async fn save(visit: Visit) -> Result {
    let group = read_group(&visit).await?;
    let policy = read_policy(&visit, &group).await?;

    let form = &visit.form;
    // A number that cannot be parsed is sent as 0. The API refuses 0 with a message that names the allowed values.
    let fields = CleanupPolicySpec {
        enabled: Some(form.has("enabled")),
        keep_n_days_after_download: Some(form.parsed(KEEP).unwrap_or(0)),
        cadence: Some(form.parsed("cadence").unwrap_or(0)),
        notify_on_success: Some(form.has("notify_on_success")),
        notify_on_failure: None,
    };

    let endpoint = if policy.is_some() { v4::UPDATE_CLEANUP_POLICY } else { v4::CREATE_CLEANUP_POLICY };
    match visit.api.call(endpoint.id(GroupName::Id(group.id)).fields(&fields)).await {
        Ok(_) => visit.done(&address(&group), "The cleanup policy is saved."),
        Err(error) => render_form(&visit, &group, policy, &Form::refused(form, error)?),
    }
}

pub async fn delete(visit: Visit) -> Result {
    let group = read_group(&visit).await?;
    let question = Question::new(
        "Delete the cleanup policy?",
        format!(
            "No further cleanup of “{}” runs, and the result of the last one is lost. No image is deleted.",
            group.path
        ),
        address(&group),
    );
    let notice = "The cleanup policy is deleted.";
    visit.ask_and_call(question, v4::DELETE_CLEANUP_POLICY.id(GroupName::Id(group.id)), &address(&group), notice).await
}
