//! `roadstead team`: names the teams by which reports group the pulls, and to which rules can be narrowed.

use roadstead_api::{GroupName, Teams, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::text_forms::aligned;

use crate::error::Result;
use crate::find;
use crate::output::{CommandOutput, cell, joined};

pub(crate) const LONG_ABOUT: &str = "\
List teams, or say which clients belong to one

  roadstead team shop 'acme/shop-*' token:shop-deploy

Reports group pulls by team, also those of the past, and rules can name one. If several patterns match a client, the most specific
decides. Without a match, a GitLab project belongs to its parent group, a pod to its namespace, and any other client is its own team.";

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("change").args(["members", "delete"]).requires("name"))]
pub struct Flags {
    /// The team to change
    #[arg(requires = "change")]
    name: Option<String>,
    /// All its GitLab groups and projects, GitHub repositories, Kubernetes namespaces and tokens
    #[arg(value_name = "PATTERN")]
    members: Vec<String>,
    /// Delete the team
    #[arg(long)]
    delete: bool,
    /// The group, by number or path [default: that of the default registry]
    #[arg(long)]
    group: Option<GroupName>,
}

pub async fn run(api: &Api, Flags { name, members, group, .. }: Flags) -> Result {
    let group = find::group(api, group).await?;
    let all = match name {
        Some(name) => {
            let change = Teams { teams: [(name, members)].into() };
            api.call("change the team", v1::CHANGE_TEAMS.id(group).fields(&change)).await?
        }
        None => api.call("list the teams", v1::LIST_TEAMS.id(group)).await?,
    };

    let text = if all.teams.is_empty() {
        "The group has no named teams. `roadstead team --help` shows how to add one.\n".to_owned()
    } else {
        aligned(&["TEAM", "MEMBERS"], all.teams.iter().map(|(name, members)| vec![cell(name), joined(members)]))
    };
    Ok(CommandOutput::new(text, all.into_json()))
}
