//! The page that adds a new or an existing upstream to a registry. An admin can also add an upstream of another group.

use askama::Template;
use axum::extract::Path;
use roadstead_api::error::ApiErrorCode;
use roadstead_api::{FullRegistry, GroupName, KNOWN_REGISTRIES, KnownRegistry, v1};

use super::connection_test::{TestResult, test_saved};
use super::settings;
use crate::components::Form;
use crate::error::{PageError, Result};
use crate::visit::Visit;

#[derive(Template)]
#[template(path = "upstreams/add.html")]
struct AddUpstream<'a> {
    registry: &'a FullRegistry,
    form: Form,
    test: TestResult,
    /// Upstreams that the registry could use, with their labels.
    existing: Vec<(u64, String)>,
    /// Whether adding one of the `existing` upstreams could let anonymous clients pull from an upstream of another
    /// group.
    opens_shared: bool,
}

pub async fn show(visit: Visit, Path(id): Path<u64>) -> Result {
    let values = match KnownRegistry::find(visit.query.text("kind")) {
        Some(known) => settings::defaults_of(known),
        None => settings::defaults(),
    };
    let registry = visit.registry(id).await?;
    render(&visit, &registry, Form::new(values), TestResult::default()).await
}

async fn render(visit: &Visit, registry: &FullRegistry, form: Form, test: TestResult) -> Result {
    visit.check_may_change(registry.common.group_id)?;

    let mut upstreams = visit.upstreams().await?;
    upstreams.retain(|upstream| {
        let is_used = registry.link_to(upstream.common.id).is_some();
        !is_used && upstream.automatic.is_none() && visit.may_change(upstream.common.group_id)
    });

    let groups = visit.groups().await?;
    let other_group = |id: u64| groups.iter().find(|group| group.id == id && id != registry.common.group_id);
    let existing = upstreams.iter().map(|upstream| {
        let owner = other_group(upstream.common.group_id).map(|group| format!(", in the group {}", group.path));
        (upstream.common.id, format!("{} ({}{})", upstream.common.name, upstream.common.url, owner.unwrap_or_default()))
    });

    let opens_shared =
        registry.anonymous_pull && upstreams.iter().any(|upstream| other_group(upstream.common.group_id).is_some());
    let page = AddUpstream { registry, existing: existing.collect(), opens_shared, form, test };
    visit.page("New upstream", &page)
}

pub async fn submit(visit: Visit, Path(id): Path<u64>) -> Result {
    let registry = visit.registry(id).await?;
    let form = &visit.form;

    if form.text("action") != "force" {
        let endpoint = v1::TEST_NEW_UPSTREAM.id(GroupName::Id(registry.common.group_id));
        let auth = settings::auth_of_new(form, visit.caller.role.into());
        let test = TestResult::run(&visit, endpoint, &settings::connection(form, None), auth).await?;
        if visit.is_partial() {
            return test.update();
        }
        if form.text("action") == "test" || !test.has_passed() {
            return render(&visit, &registry, test.form(form), test).await;
        }
    }

    match create(&visit, &registry).await {
        Ok(notice) => visit.done(&format!("/ui/registries/{id}"), notice),
        Err(error) => render(&visit, &registry, Form::refused(form, error)?, TestResult::default()).await,
    }
}

/// Creates the upstream, or reuses an identical upstream that the group already has. Returns the message for the next
/// page.
async fn create(visit: &Visit, registry: &FullRegistry) -> Result<String> {
    let fields = settings::fields(&visit.form, None)?;
    let registry_id = registry.common.id;

    let duplicate = match visit.api.call(v1::CREATE_UPSTREAM.id(registry_id).fields(&fields)).await {
        Err(error) if error.has_code(ApiErrorCode::DuplicateUpstream) => error,
        created => {
            let created = created?.common;
            let is_forced = visit.form.text("action") == "force";
            let problem = if is_forced { test_saved(visit, created.id).await } else { String::new() };
            return Ok(format!("Added “{}” at the end of the list.{problem}", created.name));
        }
    };

    let all = visit.upstreams().await?;
    let existing = fields.duplicate_in(&all, registry.common.group_id, visit.caller.role.into()).ok_or(duplicate)?;
    let upstream_id = existing.common.id;
    let name = &existing.common.name;
    let differences = fields.differences(existing).join(", ");
    if !differences.is_empty() {
        return Err(PageError::field(
            "url",
            format!("this upstream already exists as “{name}”, but these settings differ: {differences}"),
        ));
    }

    if registry.link_to(upstream_id).is_none() {
        visit.link_upstream(registry_id, upstream_id).await?;
    }
    Ok(format!("This upstream already exists as “{name}”, so the registry now shares it and its cache."))
}

pub async fn share(visit: Visit, Path(registry_id): Path<u64>) -> Result {
    let upstream_id = visit.form.parsed("upstream_id").ok_or_else(PageError::not_found)?;
    visit.link_upstream(registry_id, upstream_id).await?;
    visit.done(&format!("/ui/registries/{registry_id}"), "Added the upstream at the end of the list.")
}
