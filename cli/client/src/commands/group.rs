//! `roadstead group`: lists, creates and deletes groups. A group is a tenant with its own registries, upstreams and
//! tokens.

use roadstead_api::{FullRegistry, Group, GroupDeletion, RegistryFields, Role, v1};
use roadstead_cli_common::api::{Api, ApiError, Received};
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::configuration::registry::{GroupError, GroupRef};
use roadstead_proto::text::{list, shell_word};
use serde_json::json;

use crate::consent::Consent;
use crate::error::Result;
use crate::find::identify;
use crate::names::Names;
use crate::output::{Column, CommandOutput, cell, time};

pub(crate) const LONG_ABOUT: &str = "\
Manage groups, which isolate tenants from each other.

A group is a tenant. Its tokens can access only the group's own virtual registries, upstreams and cache, unless they
have the admin role. Other commands select a group with --group.

The rules, pins, recalls, holds and checks of the group `default` bind every group.";

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List groups; tokens other than admins see their own group and the groups that share upstreams with it
    List,
    /// Show a group
    Show {
        /// The group, by ID or path
        group: String,
    },
    /// Create a group and its first virtual registry (admins only)
    Create {
        /// The group's path, such as team-a or platform/ci; it cannot be changed later
        path: String,
        /// The name of the group's first virtual registry [default: the path]
        #[arg(long, value_name = "NAME")]
        registry: Option<String>,
    },
    /// Delete a group that has no registries, upstreams, tokens or sign-in rules (admins only)
    ///
    /// Its teams, webhooks, rules, recalls, releases and cleanup policy are deleted with it.
    Delete {
        /// The group, by ID or path
        group: String,
        #[command(flatten)]
        consent: Consent,
    },
}

pub async fn run(api: &Api, command: Command) -> Result {
    match command {
        Command::List => {
            let groups = api.list("list groups", v1::LIST_GROUPS).await?;
            Ok(CommandOutput::list(&COLUMNS, groups, "No groups."))
        }
        Command::Show { group } => {
            let action = format!("show group `{}`", shown(&group));
            Ok(CommandOutput::one(&COLUMNS, api.call(action, v1::SHOW_GROUP.id(group.as_str().into())).await?))
        }
        Command::Create { path, registry } => create(api, &path, registry).await,
        Command::Delete { group, consent } => {
            let action = format!("delete group `{}`", shown(&group));
            let consequences = async || {
                let request = v1::PREVIEW_GROUP_DELETION.id(group.as_str().into());
                let GroupDeletion { is_possible, lost } = api.call(&action, request).await?.into_value();
                if !is_possible || lost.is_empty() {
                    return Ok(Vec::new());
                }
                Ok(vec![format!("This also deletes {} of group `{group}`.", list(&lost))])
            };
            consent.ask_about(consequences).await?;
            api.call(action, v1::DELETE_GROUP.id(group.as_str().into())).await?;
            Ok(CommandOutput::new(format!("Deleted group `{}`.\n", shown(&group)), json!({ "deleted": group })))
        }
    }
}

/// Creates the group together with its first registry, in one request.
async fn create(api: &Api, path: &str, registry: Option<String>) -> Result {
    let action = format!("create group `{}`", shown(path));
    let refused = |reason: &str| ApiError::refused(&action, reason);
    if path.parse::<GroupRef>().is_err() {
        return Err(refused(&GroupError.to_string()).into());
    }
    if api.call(&action, v1::WHOAMI).await?.role != Role::Admin {
        return Err(ApiError::Forbidden { action }.into());
    }
    if find(api, &action, path).await?.is_some() {
        return Err(refused("it already exists; see `roadstead group list`").into());
    }

    let fields = RegistryFields { name: Some(registry.unwrap_or_else(|| path.to_owned())), description: None };
    let registry = api.call(&action, v1::CREATE_REGISTRY.id(path.into()).fields(&fields)).await?;
    let group = find(api, &action, path).await?.ok_or_else(|| refused("the server does not list it"))?;

    let names = Names::of_groups(api).await?;
    let identified = identify::<FullRegistry>(api, &registry.common.id.to_string()).await?;
    let next = format!(
        "\nIts first registry is `{}`, with the pull prefix {}\n\
         The rules of group `default` bind it too, except for those with `in REGISTRY`. Only admins can change them.\n\n\
         Next: roadstead upstream create NAME URL --registry {}\n      \
         roadstead token create NAME --group {}\n",
        cell(&registry.common.name),
        names.pull_prefix(&registry),
        shell_word(&identified.name),
        shell_word(path),
    );
    Ok(CommandOutput::one(&COLUMNS, group).and(&next))
}

/// Finds a group by its path or ID. `None` if it does not exist or the caller cannot see it.
async fn find(api: &Api, action: &str, name: &str) -> Result<Option<Received<Group>>, ApiError> {
    let all = api.list(action, v1::LIST_GROUPS).await?;
    let index = all.iter().position(|group| group.path == name || name.parse() == Ok(group.id));
    Ok(index.map(|index| all.take(index)))
}

const COLUMNS: [Column<Group>; 3] =
    [("ID", |group| cell(group.id)), ("PATH", |group| cell(&group.path)), ("CREATED", |group| time(&group.created_at))];
