//! `roadstead cluster`: administration of a cluster over the service of its nodes.
//!
//! This file has the default address of the node. Whether a member may be added or removed is decided in `membership`
//! of the node.
//!
//! Every command does one thing and exits. Results go to standard output, progress to standard error.

mod backup;
pub(crate) mod call;
mod flags;
pub(crate) mod members;
mod status;

use std::ffi::OsString;
use std::path::PathBuf;

use backup::{BackupError, Origin};
use call::{Admin, CallError};
use flags::{Add, Command, NodeAccess, Restore};
use roadstead_cli_common::arguments::Format;
use roadstead_cli_common::exit::sentence;
use roadstead_cli_common::text_forms::HostPort;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_rpc::ProcessRole;

use crate::gateway;
use crate::settings::tls::{ClusterTlsOptions, TlsError};
use crate::startup::process::ProcessError;
pub(crate) use flags::{Flags, LONG_ABOUT};

const NODE_VARIABLE: &str = "ROADSTEAD_NODE";
// Servers do not read these variables, so they start in the shell of an administrator.
const CA_VARIABLE: &str = "ROADSTEAD_ADMIN_CA";
const CERTIFICATE_VARIABLE: &str = "ROADSTEAD_ADMIN_CERTIFICATE";
const KEY_VARIABLE: &str = "ROADSTEAD_ADMIN_KEY";
/// Default address of `roadstead node`.
const DEFAULT_NODE: &str = "127.0.0.1:7000";

/// A validated command.
#[derive(Debug)]
pub(crate) enum Plan {
    /// Calls a running node.
    Call(Admin, Request),
    /// Needs no running node.
    Restore(Restore, Origin),
}

#[derive(Debug)]
pub(crate) enum Request {
    Init { others: Vec<HostPort> },
    Status { json: bool },
    Add { node: u64, address: HostPort, voter: bool },
    Remove { node: u64 },
    Transfer { to: Option<u64> },
    Snapshot { out: PathBuf, local: bool },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PlanError {
    #[error("{}; without flags, the files are those of {CA_VARIABLE}, {CERTIFICATE_VARIABLE} and {KEY_VARIABLE}", sentence(.0))]
    Tls(#[from] TlsError),
    #[error("{NODE_VARIABLE} is not a valid address: set it to HOST:PORT, such as 10.0.0.1:7000, or use --node")]
    Variable,
    #[error(transparent)]
    Gateway(#[from] gateway::PlanError),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ClusterError {
    #[error(transparent)]
    Output(#[from] roadstead_cli_common::exit::OutputError),
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Backup(#[from] BackupError),
}

/// Validates the command and reads the certificates.
pub(crate) fn plan(flags: Flags, variable: impl Fn(&str) -> Option<OsString>) -> Result<Plan, PlanError> {
    let (access, request) = match flags.command {
        Command::Init(init) => (init.access, Request::Init { others: init.others }),
        Command::Status(status) => {
            (status.access, Request::Status { json: status.json || status.output == Format::Json })
        }
        Command::Add(Add { access, id, address, learner }) => {
            (access, Request::Add { node: id, address, voter: !learner })
        }
        Command::Remove(remove) => (remove.access, Request::Remove { node: remove.id }),
        Command::Transfer(transfer) => (transfer.access, Request::Transfer { to: transfer.to }),
        Command::Restore(restore) => {
            let origin = match &restore.snapshot {
                Some(file) => Origin::File(file.clone()),
                None => Origin::Store(Box::new(gateway::backup_source(restore.config.as_deref(), &variable)?)),
            };
            return Ok(Plan::Restore(restore, origin));
        }
        Command::Snapshot(snapshot) => {
            (snapshot.access, Request::Snapshot { out: snapshot.out, local: snapshot.local })
        }
    };
    let NodeAccess { node, cluster_tls } = access;
    let node = match (node, variable(NODE_VARIABLE)) {
        (Some(node), _) => node,
        (None, Some(text)) if !text.is_empty() => {
            text.into_string().ok().and_then(|text| text.parse().ok()).ok_or(PlanError::Variable)?
        }
        (None, _) => DEFAULT_NODE.parse().expect("the default is HOST:PORT"),
    };
    let file = |name| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let cluster_tls = ClusterTlsOptions {
        ca: cluster_tls.ca.or_else(|| file(CA_VARIABLE)),
        certificate: cluster_tls.certificate.or_else(|| file(CERTIFICATE_VARIABLE)),
        key: cluster_tls.key.or_else(|| file(KEY_VARIABLE)),
    };
    let identity = cluster_tls.identity(ProcessRole::Admin)?;
    Ok(Plan::Call(Admin::new(node, identity), request))
}

/// Executes the command and prints the result.
pub(crate) fn run(plan: Plan) -> Result<(), ClusterError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(ProcessError::from)?;
    let output = match plan {
        Plan::Call(admin, request) => runtime.block_on(perform(&admin, request))?,
        Plan::Restore(restore, origin) => runtime.block_on(backup::restore(&restore, origin))?,
    };
    Ok(roadstead_cli_common::exit::print(&output)?)
}

async fn perform(admin: &Admin, request: Request) -> Result<String, ClusterError> {
    Ok(match request {
        Request::Init { others } => members::init(admin, others).await?,
        Request::Status { json: false } => status::table(&admin.status().await?, SystemClock.now()),
        Request::Status { json: true } => status::json(&admin.status().await?),
        Request::Add { node, address, voter } => members::add(admin, node, &address, voter).await?,
        Request::Remove { node } => members::remove(admin, node).await?,
        Request::Transfer { to } => members::transfer(admin, to).await?,
        Request::Snapshot { out, local } => backup::snapshot(admin, &out, local).await?,
    })
}
