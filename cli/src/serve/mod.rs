//! `roadstead serve`: gateway, one-member node and local directory in one process.
//!
//! This file has the default data directory. All other settings, the data directory and the steps of a start are
//! shared with the other roles: see `settings/`, `directory/`, `startup/`.

mod help;
mod sign_in_link;
mod start;

use std::ffi::OsString;
use std::fmt;
use std::io::{self, Write as _};
use std::time::Duration;

use roadstead_cli_common::text_forms::DurationText;
use roadstead_upstream::ReqwestExchange;
use roadstead_upstream::transport::reqwest_exchange::TransportError;
use tokio_util::sync::CancellationToken;

use crate::settings::{self, Overrides, PullOptions, RoleDefaults, SettingsError};
use crate::startup::listen::{ListenError, Listeners};
use crate::startup::process::{self, ProcessError};
use crate::startup::restore::Wanted;
pub(crate) use help::{AFTER_LONG_HELP, LONG_ABOUT};
pub(crate) use start::Plan;
use start::{StartError, Started};

// No drain delay: there is no load balancer that has to notice the shutdown.
const DEFAULTS: RoleDefaults = RoleDefaults { data_dir: "./roadstead-data", drain_delay: DurationText(Duration::ZERO) };

#[derive(Debug, thiserror::Error)]
pub(crate) enum PlanError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Transport(#[from] TransportError),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Start(#[from] StartError),
    /// The node stopped because of an error.
    #[error("the metadata node stopped: {0}; check the disk that the data directory is on, then start again")]
    Node(String),
    /// State could not be written at shutdown.
    #[error("the metadata was not closed in good order; nothing that was acknowledged is lost")]
    Close(#[source] io::Error),
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.settings.fmt(f)
    }
}

/// Validates the settings. Reads files and the environment, writes nothing.
pub(crate) fn plan(
    options: Overrides<PullOptions>,
    restore: Option<Wanted>,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<Plan, PlanError> {
    let settings = settings::resolve(options.merge().map_err(SettingsError::from)?, DEFAULTS, &variable)?;
    let exchange = ReqwestExchange::new(&settings.transport)?;
    let identities = ReqwestExchange::new(&settings.transport.clone().to_any_address())?;
    Ok(Plan { settings, restore, exchange, identities })
}

/// Serves until a signal ends it.
pub(crate) fn run(plan: Plan) -> Result<(), ServeError> {
    process::run("serve", plan.settings.options.log_format, |shutdown| serve(plan, shutdown))
}

async fn serve(plan: Plan, shutdown: CancellationToken) -> Result<(), ServeError> {
    let listeners = Listeners::bind(&plan.settings).await?;
    let Started { node, gateway, banner, directory } = start::start(plan, &listeners, &shutdown).await?;
    // Standard output may be closed, which is no reason to stop.
    let _ = write!(io::stdout(), "{banner}");
    tracing::info!(listen = %banner.listen, admin_listen = %banner.admin, "serving");

    let served = {
        let serving = gateway.serve(listeners.pulls, listeners.admin, shutdown.clone());
        tokio::pin!(serving);
        tokio::select! {
            () = &mut serving => Ok(()),
            reason = node.stopped() => {
                shutdown.cancel();
                serving.await;
                Err(ServeError::Node(reason))
            }
        }
    };
    let closed = node.shutdown().await.map_err(ServeError::Close);
    drop(directory);
    tracing::info!("ended");
    served.and(closed)
}
