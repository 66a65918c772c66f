//! `roadstead kubernetes`: the commands that the Helm chart runs in its Jobs and on each Kubernetes node, and the
//! credential provider for the kubelet.

mod api_server;
mod credential_provider;
mod flags;
mod members;
mod mirror;
mod secrets;
mod stuck_pods;

use anyhow::Result;
use api_server::ApiServer;
use flags::{Check, Setup};
pub(crate) use flags::{Command, LONG_ABOUT};
use roadstead_cli_common::exit::{print, progress, sentence};
use roadstead_cli_common::time_limits::POLL_EVERY;
use roadstead_rpc::ProcessRole;

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(command: Command) -> Result<()> {
    match command {
        Command::Setup(flags) => setup(&flags).await,
        Command::Check(flags) => check(&flags).await,
        Command::Mirror(flags) => mirror::run(&flags).await,
        Command::CredentialProvider => Ok(print(&credential_provider::respond(std::io::stdin())?)?),
    }
}

/// Creates the Secrets and forms the cluster. Each step is retried for ever, because a volume, a machine or a DNS
/// record may appear hours after the installation.
async fn setup(flags: &Setup) -> Result<()> {
    let api = ApiServer::of_pod()?;
    until_done(async || secrets::create_missing(&api, flags).await).await;
    let identity = until_done(async || secrets::identity(&api, &flags.node_certificate).await).await;

    tokio::join!(
        until_done(async || stuck_pods::replace(&api, &flags.stateful_set, &flags.members).await),
        until_done(async || members::add_missing(&identity, flags).await),
    );
    Ok(print(&"All nodes are members of the cluster.\n")?)
}

async fn check(flags: &Check) -> Result<()> {
    // This check is a Helm upgrade hook, but some deployment tools run it on the first installation too. The
    // certificate does not exist then, and neither does a cluster to check.
    if flags.cluster_tls.certificate.as_ref().is_some_and(|file| !file.exists()) {
        return Ok(print(&"The nodes have no certificate yet, so there is no cluster.\n")?);
    }

    let identity = flags.cluster_tls.identity(ProcessRole::Admin)?;
    let message = members::check_removed(identity, flags).await?;
    Ok(print(&message)?)
}

/// Repeats a step until it succeeds. Prints each error that differs from the previous one.
async fn until_done<T>(step: impl AsyncFn() -> Result<T>) -> T {
    let mut previous = String::new();
    loop {
        let reason = match step().await {
            Ok(value) => return value,
            Err(error) => sentence(&*error),
        };
        if reason != previous {
            progress(format_args!("waiting: {reason}"));
            previous = reason;
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}
