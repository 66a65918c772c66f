//! `roadstead cluster discard-secrets`: lets gateways start with a new secret key after the old one was lost.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use roadstead_cli_common::text_forms::shown;
use roadstead_cli_common::time_limits::CALL_TIMEOUT;
use roadstead_node::{Components, Config, Node};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::stored_secret::StoredSecret;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::text::shell_word;
use roadstead_proto::wire::Record as _;
use roadstead_rpc::pb::admin::v1::DiscardSecretsRequest;

use super::call::NodeAdmin;
use crate::directory::DataDirectory;
use crate::startup::error::{CLOSE_FAILED, server_failed};

/// Where the secrets are stored.
#[derive(Debug)]
pub(crate) enum Metadata {
    /// In the data directory of a stopped `roadstead serve`.
    Server(PathBuf),
    /// In running nodes.
    Cluster(NodeAdmin),
}

/// Discards the stored secrets, and says what must be set again. Without confirmation, the error lists the same.
pub(super) async fn discard(metadata: &Metadata, is_confirmed: bool) -> Result<String> {
    let stored = match metadata {
        Metadata::Server(path) => discard_at_server(path, is_confirmed).await?,
        Metadata::Cluster(admin) => discard_in_cluster(admin, is_confirmed).await?,
    };

    let to_set = what_to_set_again(&stored);
    if !is_confirmed {
        bail!(
            "nothing was changed. This command discards all stored secrets, so use it only if the secret key is \
             lost. {to_set}\nTo confirm, run the command again with --yes"
        );
    }

    let next = match metadata {
        Metadata::Server(_) => "Start the server, which creates a new secret key unless it has one",
        Metadata::Cluster(_) => "Give all gateways the same new secret key, and restart them",
    };
    Ok(format!(
        "Discarded the stored secrets. {next}. Then run `roadstead backup`, because the existing backups need the \
         lost key.\n\n{to_set}"
    ))
}

/// Returns the configuration as it was before.
async fn discard_in_cluster(admin: &NodeAdmin, is_confirmed: bool) -> Result<Configuration> {
    let mut client = admin.client()?.max_decoding_message_size(limits::RPC_MESSAGE_MAX);
    let call = client.discard_secrets(DiscardSecretsRequest { dry_run: !is_confirmed });
    let response = admin.response("discard the secrets", CALL_TIMEOUT, call).await?;

    let stored = response.configuration.context("the node's response has no configuration")?;
    Ok(Configuration::from_message(stored)?)
}

/// Runs the node of a single server for as long as the change takes. Returns the configuration as it was before.
async fn discard_at_server(path: &Path, is_confirmed: bool) -> Result<Configuration> {
    let directory = DataDirectory::open_existing(path)?;
    let mut config = Config::alone(directory.node());
    // If root runs this command, the service might be unable to read a new file.
    config.compaction.log_bytes_min = u64::MAX;

    let id = config.node_id;
    let started = Node::start(config, Components::default()).await;
    let node = started.map_err(|error| server_failed(error, &directory.node()))?;

    let discarded = async {
        if node.status().voters != [id] {
            bail!("{} belongs to a multi-node cluster; start its nodes, and use --node", directory.node().display());
        }

        node.ready().await?;
        let meta = node.meta();
        let stored = meta.configuration(Consistency::Linearizable).await?;
        if is_confirmed {
            roadstead_node::discard_secrets(&*meta, &stored).await?;
        }
        Ok(stored)
    };
    let discarded = discarded.await;

    node.shutdown().await.context(CLOSE_FAILED)?;
    discarded
}

/// Lists the command that sets each secret again. Secrets that an earlier run has discarded are included, so that
/// running the command again shows the same list.
fn what_to_set_again(stored: &Configuration) -> String {
    let entries: Vec<String> = stored.all_secrets().filter_map(|secret| entry(stored, secret)).collect();
    if entries.is_empty() {
        return "No upstream has a password and there are no webhooks, so nothing has to be set again.\n".to_owned();
    }
    format!("These upstreams and webhooks fail until their secrets are set again:\n\n{}", entries.concat())
}

/// `None` for a signing key, which the first gateway replaces by itself.
fn entry(stored: &Configuration, secret: StoredSecret<'_>) -> Option<String> {
    let has_groups = stored.groups.len() > 1;
    let in_group = |path: &str| if has_groups { format!(" in group `{path}`") } else { String::new() };

    let (subject, command) = match secret {
        StoredSecret::Password(upstream, credentials) => {
            let group = stored.groups.iter().find(|group| group.id == upstream.group);
            let group = in_group(group.map_or("", |group| &group.path));
            let subject = format!("Upstream `{}`{group}, user `{}`", upstream.settings.name, credentials.username);
            (subject, format!("roadstead upstream update {} --password-file FILE", upstream.id))
        }
        StoredSecret::Webhook(group, webhook) => {
            let subject = format!("Webhook `{}`{}, at {}", webhook.name, in_group(&group.path), webhook.host);
            let mut command = format!("roadstead webhook create {}", shell_word(&webhook.name));
            if has_groups {
                let _ = write!(command, " --group {}", group.id);
            }
            for team in &webhook.teams {
                let _ = write!(command, " --team {}", shell_word(team.as_str()));
            }
            if webhook.reports_moves {
                command += " --moves";
            }
            (subject, command + " --replace --yes < FILE")
        }
        StoredSecret::SigningKey(_) => return None,
    };

    // Maintainers of any group choose these names.
    Some(format!("  {}:\n    {}\n", shown(&subject), shown(&command)))
}
