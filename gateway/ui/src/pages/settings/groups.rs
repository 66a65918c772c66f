//! The list of groups; creating and deleting one.

use askama::Template;
use axum::extract::Path;
use roadstead_api::{Group, GroupName, GroupSpec, RegistryFields, Token, v1, v4};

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

    let rows = Pager::page(GROUPS.path, &visit.query, "groups", list.total);
    let shown = list.rows(&visit.api, rows.range()).await?;
    let all = Groups(list.entries);
    let groups = shown.iter().map(|group| {
        let counts = [
            (registries.iter().filter(|registry| registry.common.group_id == group.id).count(), "registry"),
            (upstreams.iter().filter(|upstream| upstream.common.group_id == group.id).count(), "upstream"),
            (tokens.iter().filter(|token| token.group_id == group.id).count(), "token"),
        ];
        let parts = counts.iter().filter(|(count, _)| *count > 0);
        let parts: Vec<String> = parts.map(|(count, noun)| counted(*count as u64, noun)).collect();
        let may_delete = visit.is_admin() && parts.is_empty() && !all.is_first(&group.id);
        let is_open = visit.is_admin() || group.id == visit.caller.group_id;
        GroupRow { group, contents: format::list(&parts), is_open, may_delete }
    });
    let groups = groups.collect();

    let own = (!visit.is_admin()).then(|| all.path(&visit.caller.group_id));
    let headline = headline(&all.0, list.total, own);
    GROUPS.form_page(visit, form, &GroupsPage { visit, headline, groups, rows, form })
}

/// The headline of the list of groups. `own` is the path of the visitor's group, or `None` for an admin.
fn headline(groups: &[Group], total: usize, own: Option<String>) -> Headline {
    let purpose =
        "A group has its own registries, upstreams and tokens. Of other groups, it sees only shared upstreams.";
    match (own, groups) {
        (Some(own), _) => Headline::new(
            format!("You belong to the group “{own}”."),
            "Creating and deleting groups takes the role admin.",
        ),
        (None, [only]) => Headline::new(format!("Everything belongs to one group, “{}”.", only.path), purpose),
        (None, _) => Headline::new(format!("{} share this cache.", counted(total as u64, "group")), purpose),
    }
}

pub async fn create(visit: Visit) -> Result {
    let fields = GroupSpec { path: visit.form.text("path").to_owned() };
    let Group { id, path, .. } = match visit.api.call(v1::CREATE_GROUP.fields(&fields)).await {
        Ok(group) => group,
        Err(error) => return list(&visit, &Form::refused(&visit.form, error)?).await,
    };

    let name = visit.form.optional("registry").unwrap_or_else(|| path.clone());
    let fields = RegistryFields { name: Some(name), description: None };
    match visit.api.call(v4::CREATE_REGISTRY.id(GroupName::Id(id)).fields(&fields)).await {
        Ok(registry) => visit.done(
            &format!("/ui/registries/{}", registry.id),
            format!("The group “{path}” is created, with this registry. Its members need a token or a claim rule."),
        ),
        Err(error) => visit
            .done(GROUPS.path, format!("The group “{path}” is created, but its registry is not. {}", error.reason())),
    }
}

pub async fn delete(visit: Visit, Path(id): Path<u64>) -> Result {
    visit.check_admin()?;
    let group = visit.api.call(v1::SHOW_GROUP.id(GroupName::Id(id))).await?;

    let question = Question::new(
        format!("Delete the group “{}”?", group.path),
        "Its cleanup policy is deleted with it. A new group can have the same path, but gets another ID.",
        GROUPS.path,
    );
    if let Some(page) = visit.ask(question)? {
        return Ok(page);
    }

    match visit.api.call(v1::DELETE_GROUP.id(GroupName::Id(id))).await {
        Ok(_) => visit.done(GROUPS.path, format!("The group “{}” is deleted.", group.path)),
        Err(error) if error.field.as_deref() == Some("group") => {
            Err(PageError::new(error.status, format!("the group “{}” {}", group.path, error.message)))
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use roadstead_api::Time;

    use super::*;

    #[test]
    fn only_an_admin_reads_how_many_groups_there_are() {
        let group = Group { id: 1, path: "default".to_owned(), created_at: Time::default() };
        for (count, own, expected) in [
            (1, None, "Everything belongs to one group, “default”."),
            (3, None, "3 groups share this cache."),
            (3, Some("shop"), "You belong to the group “shop”."),
        ] {
            assert_eq!(headline(&vec![group.clone(); count], count, own.map(str::to_owned)).text, expected);
        }
    }
}
