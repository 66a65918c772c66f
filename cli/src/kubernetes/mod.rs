//! `roadstead kubernetes`: what the Helm chart runs in its Jobs and on the machines, and the credential provider of the kubelet.

mod api_server;
mod credential_provider;
mod flags;
mod members;
mod mirror;
mod secrets;
mod stuck_pods;

use std::error::Error;
use std::time::Duration;

use api_server::ApiServer;
use flags::{Check, Setup};
pub(crate) use flags::{Command, LONG_ABOUT};
use roadstead_cli_common::exit::{OutputError, print, progress, sentence};
use roadstead_rpc::ProcessRole;

use crate::settings::tls::TlsError;
use crate::startup::process::ProcessError;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub(crate) enum KubernetesError {
    #[error(transparent)]
    Output(#[from] OutputError),
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    ApiServer(#[from] api_server::ApiServerError),
    #[error(transparent)]
    Members(#[from] members::CheckError),
    #[error(transparent)]
    Mirror(#[from] mirror::MirrorError),
    #[error(transparent)]
    CredentialProvider(#[from] credential_provider::RequestError),
}

pub(crate) fn run(command: Command) -> Result<(), KubernetesError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(ProcessError::from)?;
    match command {
        Command::Setup(flags) => runtime.block_on(setup(&flags)),
        Command::Check(flags) => runtime.block_on(check(&flags)),
        Command::Mirror(flags) => Ok(runtime.block_on(mirror::run(&flags))?),
        Command::CredentialProvider => Ok(print(&credential_provider::respond(std::io::stdin())?)?),
    }
}

/// Never gives up, because a volume, a machine or a DNS record may appear hours after the installation.
async fn setup(flags: &Setup) -> Result<(), KubernetesError> {
    let api = ApiServer::of_pod()?;
    until_done(async || secrets::create_missing(&api, flags).await).await;
    let identity = until_done(async || secrets::identity(&api, &flags.node_certificate).await).await;
    tokio::join!(
        until_done(async || stuck_pods::replace(&api, &flags.stateful_set, &flags.members).await),
        until_done(async || members::add_missing(&identity, flags).await),
    );
    Ok(print(&"All nodes are members of the cluster.\n")?)
}

async fn check(flags: &Check) -> Result<(), KubernetesError> {
    // Tools that do not tell an installation from an upgrade run this before the Secret exists.
    if flags.cluster_tls.certificate.as_ref().is_some_and(|file| !file.exists()) {
        return Ok(print(&"The nodes have no certificate yet, so there is no cluster.\n")?);
    }
    let identity = flags.cluster_tls.identity(ProcessRole::Admin)?;
    Ok(print(&members::check_removed(identity, flags).await?)?)
}

/// Repeats a step until it succeeds. Prints each error that differs from the previous one.
async fn until_done<T, E: Error + 'static>(step: impl AsyncFn() -> Result<T, E>) -> T {
    let mut previous = String::new();
    loop {
        let reason = match step().await {
            Ok(value) => return value,
            Err(error) => sentence(&error),
        };
        if reason != previous {
            progress(format_args!("waiting: {reason}"));
            previous = reason;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
