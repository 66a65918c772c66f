//! `roadstead group`.

use reqwest::Method;
use roadstead_gateway::api::{Caller, FullRegistry, Group, Registry, RegistryFields, Role};
use roadstead_proto::domain::registry::{GroupError, GroupRef};
use roadstead_proto::domain::text::shell_word;
use serde_json::json;

use super::ClientError;
use super::api::{Api, ApiError, Received, segment};
use super::find::{Named as _, identify};
use super::output::{Column, CommandOutput, cell, time};
use crate::written::shown;

const GROUPS: &str = "/api/v1/groups";

pub(super) const LONG_ABOUT: &str = "\
List, create and delete groups.

A group is a team. Its tokens reach only its own virtual registries, upstreams and cache, unless they have the role admin. Other
commands select a group with --group.";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List all groups; without the role admin, the token's group and those that share upstreams with it
    List,
    /// Create a group and its first virtual registry; for admins
    Create {
        /// Its path, such as team-a or platform/ci. A group cannot be renamed
        path: String,
        /// The name of its first virtual registry [default: the path]
        #[arg(long, value_name = "NAME")]
        registry: Option<String>,
    },
    /// Delete a group that has no registries, upstreams, tokens and rules for CI jobs; for admins
    Delete {
        /// Its path or number
        group: String,
    },
}

pub(super) async fn run(api: &Api, command: Command) -> Result<CommandOutput, ClientError> {
    match command {
        Command::List => {
            Ok(CommandOutput::list(&COLUMNS, api.list("list groups", GROUPS, &[], usize::MAX).await?, "No groups."))
        }
        Command::Create { path, registry } => create(api, &path, registry).await,
        Command::Delete { group } => {
            let action = format!("delete group `{}`", shown(&group));
            api.delete(action, &format!("{GROUPS}/{}", segment(&group))).await?;
            Ok(CommandOutput::new(format!("Deleted group `{}`.\n", shown(&group)), json!({ "deleted": group })))
        }
    }
}

/// Creates the group together with its first registry, in one request.
async fn create(api: &Api, path: &str, registry: Option<String>) -> Result<CommandOutput, ClientError> {
    let action = format!("create group `{}`", shown(path));
    let refused = |reason: &str| ApiError::Refused { action: action.clone(), reason: reason.to_owned() };
    if path.parse::<GroupRef>().is_err() {
        return Err(refused(&GroupError.to_string()).into());
    }
    if api.get::<Caller>(&action, "/api/v1/whoami", &[]).await?.role != Role::Admin {
        return Err(ApiError::Forbidden { action }.into());
    }
    if find(api, &action, path).await?.is_some() {
        return Err(refused("it exists already; see `roadstead group list`").into());
    }
    let registries = format!("/api/v4/groups/{}/-/virtual_registries/container/registries", segment(path));
    let fields = RegistryFields { name: Some(registry.unwrap_or_else(|| path.to_owned())), description: None };
    let id = api.change::<Registry>(&action, Method::POST, &registries, &fields).await?.id;
    let registry: Received<FullRegistry> = api.get(&action, &format!("{}/{id}", FullRegistry::PATH), &[]).await?;
    let group = find(api, &action, path).await?.ok_or_else(|| refused("the server does not list it"))?;
    let next = format!(
        "\nIts first registry is `{}`, with the pull prefix {}\n\nNext: roadstead upstream add NAME URL --registry {}\n      \
         roadstead token create NAME --group {}\n",
        cell(&registry.common.name),
        cell(&registry.pull_prefix),
        identify::<FullRegistry>(api, &id.to_string()).await.map(|registry| shell_word(&registry.name))?,
        shell_word(path),
    );
    Ok(CommandOutput::one(&COLUMNS, group).and(&next))
}

/// The group with this path or number, if the token can see it.
async fn find(api: &Api, action: &str, name: &str) -> Result<Option<Received<Group>>, ApiError> {
    let all: Received<Vec<Group>> = api.list(action, GROUPS, &[], usize::MAX).await?;
    let index = all.iter().position(|group| group.path == name || name.parse() == Ok(group.id));
    Ok(index.map(|index| all.take(index)))
}

const COLUMNS: [Column<Group>; 3] =
    [("ID", |group| cell(group.id)), ("PATH", |group| cell(&group.path)), ("CREATED", |group| time(&group.created_at))];
