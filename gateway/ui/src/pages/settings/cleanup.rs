//! The page of a group's cleanup policy, which deletes images that were not pulled for some days. It also shows the
//! last run.

use askama::Template;
use roadstead_api::{CleanupPolicy, CleanupPolicySpec, Group, GroupName, v1};
use roadstead_proto::configuration::cleanup_policy::CleanupSettings;

use super::frame::{CLEANUP, Headline};
use super::grant::Groups;
use crate::components::{Form, Question, Sign};
use crate::error::{PageError, Result, optional};
use crate::fields::Fields;
use crate::format::{self, LocalClock, counted};
use crate::visit::Visit;

const KEEP: &str = "keep_n_days_after_download";
const CADENCES: &[(u16, &str)] =
    &[(1, "Every day"), (7, "Every 7 days"), (14, "Every 14 days"), (30, "Every 30 days"), (90, "Every 90 days")];

#[derive(Template)]
#[template(path = "settings/cleanup.html")]
struct CleanupPage<'a> {
    visit: &'a Visit,
    headline: Headline,
    group: &'a Group,
    names_group: bool,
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
    optional(visit.api.call(v1::SHOW_CLEANUP_POLICY.id(GroupName::Id(group.id))).await)
}

fn address(group: &Group) -> String {
    Fields::of("group", &group.path).link(CLEANUP.path)
}

fn values(policy: Option<&CleanupPolicy>) -> Fields {
    let defaults = CleanupSettings::default();
    match policy {
        Some(policy) => Fields::of("enabled", policy.enabled)
            .with(KEEP, policy.keep_n_days_after_download)
            .with("cadence", policy.cadence)
            .with("notify_on_success", policy.notify_on_success),
        None => Fields::of(KEEP, defaults.keep.days()).with("cadence", defaults.cadence.days()),
    }
}

pub async fn show(visit: Visit) -> Result {
    let group = read_group(&visit).await?;
    let policy = read_policy(&visit, &group).await?;

    let form = Form::editing(values(policy.as_ref()));
    render_form(&visit, &group, policy, &form).await
}

async fn render_form(visit: &Visit, group: &Group, policy: Option<CleanupPolicy>, form: &Form) -> Result {
    let headline = headline(policy.as_ref(), &visit.clock);
    let names_group = Groups::read(visit).await?.are_several();
    let page =
        CleanupPage { visit, headline, group, names_group, may_change: visit.may_change(group.id), policy, form };
    CLEANUP.frame(visit).await.form_page(form, &page)
}

fn headline(policy: Option<&CleanupPolicy>, clock: &LocalClock) -> Headline {
    let Some(policy) = policy.filter(|policy| policy.enabled) else {
        let purpose = "Cleanup frees storage by deleting cached images that nobody has pulled for a while. They are \
                       downloaded again when they are needed.";
        return Headline::new("Cleanup", purpose).with_badge(Sign::Dot, "Off");
    };

    let days = counted(u64::from(policy.keep_n_days_after_download), "day");
    let mut detail = format!("Images that have not been pulled for {days} are deleted from the cache.");
    if let Some(at) = &policy.next_run_at {
        detail += &format!(" The next run is on {}.", clock.format(format::timestamp(at), "%-d %B at %H:%M"));
    }
    Headline::new("Cleanup", detail).with_badge(Sign::Well, "On")
}

pub async fn save(visit: Visit) -> Result {
    let group = read_group(&visit).await?;
    let policy = read_policy(&visit, &group).await?;

    let form = &visit.form;
    if let Err(error) = Form::check_current(form, &values(policy.as_ref())) {
        return render_form(&visit, &group, policy, &Form::refused(form, error)?).await;
    }

    // A number that cannot be parsed is sent as 0. The API refuses 0 with a message that names the allowed values.
    let fields = CleanupPolicySpec {
        enabled: Some(form.has("enabled")),
        keep_n_days_after_download: Some(form.parsed(KEEP).unwrap_or(0)),
        cadence: Some(form.parsed("cadence").unwrap_or(0)),
        notify_on_success: Some(form.has("notify_on_success")),
        notify_on_failure: None,
    };

    let endpoint = if policy.is_some() { v1::UPDATE_CLEANUP_POLICY } else { v1::CREATE_CLEANUP_POLICY };
    match visit.api.call(endpoint.id(GroupName::Id(group.id)).fields(&fields)).await {
        Ok(_) => visit.done(&address(&group), "Saved the cleanup policy."),
        Err(error) => render_form(&visit, &group, policy, &Form::refused(form, error)?).await,
    }
}

pub async fn delete(visit: Visit) -> Result {
    let group = read_group(&visit).await?;
    let question = Question::new(
        "Delete the cleanup policy?",
        "Cleanup will stop running, and the result of its last run will be discarded. No images are deleted.",
        address(&group),
    );
    let notice = "Deleted the cleanup policy.";
    visit.ask_and_call(question, v1::DELETE_CLEANUP_POLICY.id(GroupName::Id(group.id)), &address(&group), notice).await
}
