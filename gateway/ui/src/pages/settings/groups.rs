//! The list of groups; creating and deleting one.

use askama::Template;
use axum::extract::Path;
use roadstead_api::{Group, GroupName, GroupSpec, RegistryFields, Token, v1};

use super::frame::{GROUPS, Headline};
use super::grant::Groups;
use crate::api::List;
use crate::components::{Form, Pager, Question};
use crate::error::{PageError, Result};
use crate::format::{self, counted};
use crate::visit::Visit;

#[derive(Template)]
#[template(path = "settings/groups.html")]
struct GroupsPage<'a> {
    visit: &'a Visit,
    headline: Headline,
    groups: Vec<GroupRow<'a>>,
    rows: Pager,
    form: &'a Form,
}

struct GroupRow<'a> {
    group: &'a Group,
    contents: String,
    /// Whether the visitor may see the settings of the group.
    is_open: bool,
    may_delete: bool,
}

pub async fn show(visit: Visit) -> Result {
    list(&visit, &Form::default()).await
}

async fn list(visit: &Visit, form: &Form) -> Result {
    let list = List::read(&visit.api, v1::LIST_GROUPS).await?;
    let registries = visit.registries().await?;
    let upstreams = visit.upstreams().await?;
    let tokens: Vec<Token> =
        if visit.is_admin() { visit.list(v1::LIST_TOKENS.unfiltered()).await? } else { Vec::new() };
    let sign_in_rules = if visit.is_admin() { visit.api.call(v1::LIST_SIGN_IN_RULES).await? } else { Vec::new() };

    let rows = Pager::page(GROUPS.path, &visit.query, "groups", list.total);
    let shown = list.rows(&visit.api, rows.range()).await?;
    let all = Groups(list.entries);
    let mut groups = Vec::new();
    for group in &shown {
        let mut parts = counted_parts([
            (registries.iter().filter(|registry| registry.common.group_id == group.id).count(), "registry"),
            (upstreams.iter().filter(|upstream| upstream.common.group_id == group.id).count(), "upstream"),
            (tokens.iter().filter(|token| token.group_id == group.id).count(), "token"),
            (
                sign_in_rules.iter().filter(|rule| all.path_of(&rule.settings.group_id) == group.path).count(),
                "sign-in rule",
            ),
        ]);
        let may_delete = visit.is_admin() && parts.is_empty() && !all.is_first(&group.id);
        if may_delete {
            parts = deleted_with(visit, group.id).await?;
        }

        let is_open = visit.is_admin() || group.id == visit.caller.group_id;
        groups.push(GroupRow { group, contents: format::list(&parts), is_open, may_delete });
    }

    let headline = Headline::new(
        "Groups",
        "A group is a tenant with its own registries, upstreams, policy and tokens. It can only see the upstreams that \
         other groups share with it. The policy of the group “default” binds every group.",
    );
    let page = GroupsPage { visit, headline, groups, rows, form };
    GROUPS.frame(visit).await.form_page(form, &page)
}

/// Such as `2 teams`, for each count that is not zero.
fn counted_parts<const N: usize>(counts: [(usize, &str); N]) -> Vec<String> {
    let present = counts.into_iter().filter(|(count, _)| *count > 0);
    present.map(|(count, noun)| counted(count as u64, noun)).collect()
}

/// What does not keep a group from being deleted, and is deleted with it.
async fn deleted_with(visit: &Visit, id: u64) -> Result<Vec<String>> {
    Ok(visit.api.call(v1::PREVIEW_GROUP_DELETION.id(GroupName::Id(id))).await?.lost)
}

pub async fn create(visit: Visit) -> Result {
    let path = visit.form.text("path");
    match create_with_registry(&visit, path).await {
        Ok(registry) => visit.done(
            &format!("/ui/registries/{registry}"),
            format!("Created group “{path}” with this registry. The rules of “default” bind it too. Add a token or a sign-in rule to give people access."),
        ),
        Err(error) => list(&visit, &Form::refused(&visit.form, error)?).await,
    }
}

/// Returns the ID of the registry. One request creates both, but it would also accept a group that exists.
async fn create_with_registry(visit: &Visit, path: &str) -> Result<u64> {
    visit.check_all(vec![v1::CREATE_GROUP.fields(&GroupSpec { path: path.to_owned() }).into()]).await?;

    let name = visit.form.optional("registry").unwrap_or_else(|| path.to_owned());
    let fields = RegistryFields { name: Some(name), description: None };
    match visit.api.call(v1::CREATE_REGISTRY.id(path.into()).fields(&fields)).await {
        Err(error) if error.field.as_deref() == Some("name") => Err(PageError::field("registry", error.message)),
        created => Ok(created?.common.id),
    }
}

pub async fn delete(visit: Visit, Path(id): Path<u64>) -> Result {
    visit.check_admin()?;
    let group = visit.api.call(v1::SHOW_GROUP.id(GroupName::Id(id))).await?;

    let mut lost = deleted_with(&visit, id).await?;
    lost.push("cleanup policy".to_owned());
    let question = Question::new(
        format!("Delete the group “{}”?", group.path),
        format!(
            "This also deletes its {}. You can reuse the path for a new group, which will have a different ID.",
            format::list(&lost)
        ),
        GROUPS.path,
    );
    if let Some(page) = visit.ask(question)? {
        return Ok(page);
    }

    match visit.api.call(v1::DELETE_GROUP.id(GroupName::Id(id))).await {
        Ok(_) => visit.done(GROUPS.path, format!("Deleted group “{}”.", group.path)),
        Err(error) if error.field.as_deref() == Some("group") => {
            Err(PageError::new(error.status, format!("the group “{}” {}", group.path, error.message)))
        }
        Err(error) => Err(error),
    }
}
