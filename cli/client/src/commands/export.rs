//! `roadstead export`: prints the server's configuration as a file for `roadstead apply`, or as Terraform code.

use roadstead_cli_common::api::Api;
use roadstead_cli_common::text_forms::shown;
use serde_json::json;

use super::apply::render;
use super::apply::server_state::ServerState;
use crate::error::{ClientError, Result};
use crate::output::CommandOutput;

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Only include this group, by ID or path
    #[arg(long)]
    group: Option<String>,
    /// The output format
    #[arg(long, value_enum, default_value_t)]
    format: FileFormat,
}

#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
enum FileFormat {
    /// All objects except tokens, for `roadstead apply`
    #[default]
    Toml,
    /// All objects, with import blocks, for the Terraform provider
    Terraform,
}

pub async fn run(api: &Api, flags: &Flags) -> Result {
    let actual = ServerState::fetch(api).await?;
    let group = match &flags.group {
        None => None,
        Some(name) => {
            let advice = "; see `roadstead group list`".to_owned();
            let absent = || ClientError::Absent { kind: "group", name: shown(name), advice };
            let exists = |id: &u64| actual.groups.iter().any(|group| group.id == *id);
            Some(actual.group(name).filter(exists).ok_or_else(absent)?)
        }
    };

    let file = match flags.format {
        FileFormat::Toml => render::file(&actual, group)?,
        FileFormat::Terraform => roadstead_terraform::export::code(api, group).await?,
    };
    Ok(CommandOutput::new(file.clone(), json!({ "file": file })).verbatim())
}
