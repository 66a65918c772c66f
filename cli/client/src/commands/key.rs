//! `roadstead key`: manages the keys that encrypt stored passwords, and the keys that sign registry tokens.

use anyhow::anyhow;
use roadstead_api::{Resealed, SigningKey, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::text_forms::UNKNOWN;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::image::digest::encode_hex;
use serde_json::json;

use crate::error::Result;
use crate::output::{Column, CommandOutput, cell, time, time_or, yes_or_no};

/// Length of the key that encrypts stored passwords, which is an AES-256 key.
const SECRET_KEY_BYTES: usize = 32;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Print a new secret key without changing anything; add it before the old key in every gateway's key file
    Generate,
    /// Show which secret keys encrypt the stored passwords and signing keys
    Status,
    /// Re-encrypt all stored secrets with the first key in the gateway's key file
    Reseal,
    /// List the keys that sign the tokens issued by /jwt/auth
    List,
    /// Create a signing key and use it for all new tokens
    Rotate,
    /// Retire a signing key; the tokens that it signed remain valid for up to five minutes
    Retire {
        /// The key's ID
        key: u64,
    },
}

pub async fn run(api: &Api, command: Command) -> Result {
    Ok(match command {
        Command::Generate => {
            let mut bytes = [0; SECRET_KEY_BYTES];
            getrandom::fill(&mut bytes).map_err(|error| {
                anyhow!("cannot generate a key, because the system's random number generator failed: {error}")
            })?;
            let key = Secret::new(encode_hex(&bytes));
            CommandOutput::new(format!("{}\n", key.expose()), json!({ "key": key.expose() }))
        }
        Command::Status => {
            let secrets = api.call("show the secret keys", v1::SHOW_SECRETS).await?;
            let text = format!("The gateway encrypts with key {}.\n", cell(&secrets.current_key));
            let lines = secrets.sealed_under.iter().map(|key| format!("{:>8} under {}\n", key.count, cell(&key.key)));
            let text = text + &lines.collect::<String>();
            CommandOutput::new(text, secrets.into_json())
        }
        Command::Reseal => {
            let result = api.call("re-encrypt the secrets", v1::RESEAL_SECRETS).await?;
            let Resealed { resealed, left } = *result;
            let next = if left == 0 {
                "Once the new key comes first in every gateway's key file, you can remove the old key."
            } else {
                "The remaining secrets use a key that is not in this gateway's key file, or were changed \
                 concurrently. Add the missing key, or try again."
            };
            let text = format!("Re-encrypted {resealed} secrets; {left} remain. {next}\n");
            CommandOutput::new(text, result.into_json())
        }
        Command::List => {
            let all = api.list("list the signing keys", v1::LIST_SIGNING_KEYS).await?;
            CommandOutput::list(&COLUMNS, all, "No signing keys yet; the first gateway that starts creates one.")
        }
        Command::Rotate => {
            let created = api.call("add a signing key", v1::CREATE_SIGNING_KEY).await?;
            CommandOutput::one(&COLUMNS, created)
        }
        Command::Retire { key } => {
            api.call(format!("retire signing key {key}"), v1::RETIRE_SIGNING_KEY.id(key)).await?;
            CommandOutput::new(format!("Retired signing key {key}.\n"), json!({ "retired": key }))
        }
    })
}

const COLUMNS: [Column<SigningKey>; 4] = [
    ("ID", |key| cell(key.id)),
    ("CREATED", |key| time(&key.created_at)),
    ("RETIRED", |key| time_or(key.retired_at.as_ref(), UNKNOWN)),
    ("SIGNS", |key| yes_or_no(key.signs)),
];
