//! `roadstead export`.

use serde_json::json;

use super::ClientError;
use super::api::Api;
use super::declared::actual::Actual;
use super::declared::write;
use super::find::FindError;
use super::output::CommandOutput;
use crate::written::shown;

#[derive(Debug, clap::Args)]
pub(crate) struct Flags {
    /// Only this group, by number or path
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
}

pub(super) async fn run(api: &Api, flags: &Flags) -> Result<CommandOutput, ClientError> {
    let actual = Actual::fetch(api).await?;
    let group = match &flags.group {
        None => None,
        Some(name) => {
            let advice = "; see `roadstead group list`".to_owned();
            let absent = || FindError::Absent { kind: "group", name: shown(name), advice };
            let exists = |id: &u64| actual.has_group(*id);
            Some(actual.group(name).filter(exists).ok_or_else(absent)?)
        }
    };
    let file = write::file(&actual, group)?;
    Ok(CommandOutput::new(file.clone(), json!({ "file": file })))
}
