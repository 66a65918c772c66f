//! `roadstead cluster`: administers the raft group through the gRPC administration service of its nodes.
//!
//! The rules for adding and removing members are not checked here, but in the `membership` module of the node crate.
//!
//! Every command does one thing and exits. Results go to standard output, progress to standard error.

mod backup;
pub(crate) mod call;
mod flags;
pub(crate) mod members;
mod secrets;
mod status;
pub(crate) mod tls;

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use backup::Origin;
use call::NodeAdmin;
use flags::{Command, DiscardSecrets, NodeAccess, NodeCommand, Restore};
use roadstead_cli_common::arguments::Format;
use roadstead_cli_common::exit::sentence;
use roadstead_cli_common::text_forms::csv;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_rpc::ProcessRole;
use secrets::Metadata;

use crate::gateway;
use crate::settings::tls::ClusterTlsOptions;
pub(crate) use flags::{Flags, LONG_ABOUT};

const NODE_VARIABLE: &str = "ROADSTEAD_NODE";
// The variables for the administrator's TLS files have other names than those for a server's TLS files. A server that
// is started in an administrator's shell therefore does not pick up the administrator's certificate.
const CA_VARIABLE: &str = "ROADSTEAD_ADMIN_CA";
const CERTIFICATE_VARIABLE: &str = "ROADSTEAD_ADMIN_CERTIFICATE";
const KEY_VARIABLE: &str = "ROADSTEAD_ADMIN_KEY";
/// The node to call if `--node` is not set: the default listen address of `roadstead node`.
const DEFAULT_NODE: &str = "127.0.0.1:7000";

/// A `roadstead cluster` subcommand whose flags have been validated, ready to run.
#[derive(Debug)]
pub(crate) enum Plan {
    /// Calls a running node.
    Call(NodeAdmin, NodeCommand),
    /// Restores the metadata into a data directory, without calling a node.
    Restore(Restore, Origin),
    /// Discards the stored secrets, or only lists them if it is not confirmed.
    DiscardSecrets { metadata: Metadata, is_confirmed: bool },
    /// Creates certificates, without calling a node.
    Tls(tls::Command),
}

/// Validates the command and reads the certificates.
pub(crate) fn plan(flags: Flags, variable: impl Fn(&str) -> Option<OsString>) -> Result<Plan> {
    match flags.command {
        Command::Call(command) => Ok(Plan::Call(node_admin(command.access().clone(), variable)?, command)),
        Command::Restore(restore) => {
            let origin = match &restore.snapshot {
                Some(file) => Origin::File(file.clone()),
                None => Origin::Store(Box::new(gateway::backup_source(restore.config.as_deref(), &variable)?)),
            };
            Ok(Plan::Restore(restore, origin))
        }
        Command::DiscardSecrets(DiscardSecrets { data_dir, yes, access }) => {
            let metadata = match data_dir {
                Some(path) => Metadata::Server(path),
                None => Metadata::Cluster(node_admin(access, variable)?),
            };
            Ok(Plan::DiscardSecrets { metadata, is_confirmed: yes })
        }
        Command::Tls(flags) => tls::plan(flags).map(Plan::Tls),
    }
}

/// Creates the client for the node that the flags or the environment name.
fn node_admin(access: NodeAccess, variable: impl Fn(&str) -> Option<OsString>) -> Result<NodeAdmin> {
    let NodeAccess { node, cluster_tls } = access;
    let node = match (node, variable(NODE_VARIABLE)) {
        (Some(node), _) => node,
        (None, Some(text)) if !text.is_empty() => {
            let node = text.to_str().and_then(|text| text.parse().ok());
            node.context(format!(
                "{NODE_VARIABLE} is not a valid address: set it to HOST:PORT, such as 10.0.0.1:7000, or use --node"
            ))?
        }
        (None, _) => DEFAULT_NODE.parse().expect("the default is HOST:PORT"),
    };

    let file = |name| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let cluster_tls = ClusterTlsOptions {
        ca: cluster_tls.ca.or_else(|| file(CA_VARIABLE)),
        certificate: cluster_tls.certificate.or_else(|| file(CERTIFICATE_VARIABLE)),
        key: cluster_tls.key.or_else(|| file(KEY_VARIABLE)),
    };
    let identity = cluster_tls.identity(ProcessRole::Admin).map_err(|error| {
        let text = format!(
            "{}; without flags, the paths are read from {CA_VARIABLE}, {CERTIFICATE_VARIABLE} and {KEY_VARIABLE}",
            sentence(&*error)
        );
        error.context(text)
    })?;

    Ok(NodeAdmin::new(node, identity))
}

/// Executes the command and prints the result.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(plan: Plan) -> Result<()> {
    let output = match plan {
        Plan::Call(admin, command) => perform(&admin, command).await?,
        Plan::Restore(restore, origin) => backup::restore(&restore, origin).await?,
        Plan::DiscardSecrets { metadata, is_confirmed } => secrets::discard(&metadata, is_confirmed).await?,
        Plan::Tls(command) => tls::run(command)?,
    };
    Ok(roadstead_cli_common::exit::print(&output)?)
}

async fn perform(admin: &NodeAdmin, command: NodeCommand) -> Result<String> {
    match command {
        NodeCommand::Init { others, .. } => members::init(admin, others).await,
        NodeCommand::Status { output, json, .. } => {
            let cluster = admin.status().await?;
            Ok(match if json { Format::Json } else { output } {
                Format::Table => status::table(&cluster, SystemClock.now()),
                Format::Json => format!("{:#}\n", status::json(&cluster)),
                Format::Csv => csv(&status::json(&cluster)["nodes"], &[]),
            })
        }
        NodeCommand::Add { id, address, learner, .. } => members::add(admin, id, &address, !learner).await,
        NodeCommand::Remove { id: Some(id), .. } => members::remove(admin, id).await,
        NodeCommand::Remove { gateways, .. } => members::remove_gateways(admin, gateways).await,
        NodeCommand::Transfer { to, .. } => members::transfer(admin, to).await,
        NodeCommand::Snapshot { out, local, .. } => backup::snapshot(admin, &out, local).await,
    }
}
