//! `roadstead whoami`: shows who the server takes the caller to be.

use roadstead_api::{Caller, v1};
use roadstead_cli_common::api::Api;

use crate::error::Result;
use crate::names::{GROUP, NamedColumn, Names};
use crate::output::{CommandOutput, cell, time_or};

const COLUMNS: [NamedColumn<Caller>; 5] = [
    ("NAME", |caller, _| cell(&caller.name)),
    ("KIND", |caller, _| cell(&caller.kind)),
    (GROUP, |caller, names| names.group(caller.group_id)),
    ("ROLE", |caller, _| cell(caller.role)),
    // The server reports an expiry only for its own tokens.
    ("EXPIRES", |caller, _| time_or(caller.expires_at.as_ref(), if caller.token_id.is_some() { "never" } else { "-" })),
];

pub async fn run(api: &Api) -> Result {
    let caller = api.call("identify the caller", v1::WHOAMI).await?;
    let names = Names::of_groups(api).await?;
    Ok(CommandOutput::one(&names.columns(&COLUMNS), caller).and(&format!("\nSigned in to {}.\n", api.url())))
}
