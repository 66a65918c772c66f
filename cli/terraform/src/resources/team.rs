//! The resource `roadstead_team`: a name for some of the clients of a group.

use async_trait::async_trait;
use roadstead_api::{GroupName, Teams, TeamsChange, v1};
use roadstead_proto::configuration::team::TeamPattern;
use serde_json::{Value, json};

use super::named::{Key, ListedByGroup, id_attribute};
use crate::failure::Failure;
use crate::lifecycle::{Resource, Server};
use crate::schema::{Attribute, Schema, Type};
use crate::values::{Object, field};

pub(super) struct Team;

/// Validates a list of team patterns, and returns it as the server stores it.
pub(super) fn parse_patterns(patterns: &Value) -> Result<Value, String> {
    let mut stored = Vec::new();
    for (number, text) in (1..).zip(patterns.as_array().into_iter().flatten()) {
        let pattern = text.as_str().unwrap_or_default().parse::<TeamPattern>();
        stored.push(pattern.map_err(|error| format!("item {number} {error}"))?.as_str().to_owned());
    }
    Ok(stored.into())
}

/// The API deletes a team that has no members.
fn parse_members(members: &Value) -> Result<Value, String> {
    if members.as_array().is_none_or(Vec::is_empty) {
        return Err("must have at least one pattern".to_owned());
    }
    parse_patterns(members)
}

#[async_trait]
impl ListedByGroup for Team {
    async fn of_group(&self, server: &Server<'_>, group: u64) -> Result<Vec<Object>, Failure> {
        let Teams { teams } = match server.call(v1::LIST_TEAMS.id(GroupName::Id(group))).await {
            Err(error) if error.is_not_found() => Teams::default(),
            teams => teams?,
        };
        let team = |(name, members): (String, Vec<String>)| {
            Key { group, name }.label(Object::from_iter([("members".to_owned(), members.into())]))
        };
        Ok(teams.into_iter().map(team).collect())
    }
}

/// With `former`, sets the members only if the team still has those.
async fn store(
    server: &Server<'_>,
    key: &Key,
    members: &Value,
    former: Option<Vec<String>>,
) -> Result<Object, Failure> {
    let members = members.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect();
    let change = TeamsChange::of_team(&key.name, members, former);
    server.send(v1::CHANGE_TEAMS.id(GroupName::Id(key.group)).fields(&change)).await?;
    Ok(key.label(Object::new()))
}

#[async_trait]
impl Resource for Team {
    fn schema(&self) -> Schema {
        Schema {
            name: "team",
            description: "A team. Reports group pulls by team, and rules and webhooks can be limited to a team. The \
                          group's other teams are left unchanged.",
            attributes: vec![
                Attribute::group("The ID of the group."),
                Attribute::required("name", Type::Text, "The name, which must be unique within the group.").replaces(),
                Attribute::required(
                    "members",
                    Type::list_of(Type::Text),
                    "Patterns for the team's GitLab groups and projects, GitHub repositories, Kubernetes namespaces \
                     and tokens, such as `acme/shop-*` or `token:shop`.",
                )
                .parser(parse_members),
                id_attribute(),
            ],
        }
    }

    async fn list(&self, server: &Server<'_>) -> Result<Vec<Object>, Failure> {
        self.of_own_groups(server).await
    }

    async fn find(&self, server: &Server<'_>, id: &str) -> Result<Option<Object>, Failure> {
        self.with_id(server, id).await
    }

    async fn create(&self, server: &Server<'_>, settings: &Object) -> Result<Object, Failure> {
        let key = Key::of(settings);
        key.check_absent(self, server).await?;
        store(server, &key, field(settings, "members"), Some(Vec::new())).await
    }

    async fn update(&self, server: &Server<'_>, _: u64, prior: &Object, settings: &Object) -> Result<Object, Failure> {
        store(server, &Key::of(prior), field(settings, "members"), None).await
    }

    async fn delete(&self, server: &Server<'_>, _: u64, prior: &Object) -> Result<(), Failure> {
        store(server, &Key::of(prior), &json!([]), None).await.map(drop)
    }
}
