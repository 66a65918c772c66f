//! `roadstead serve`: runs a gateway, which serves pulls, and a single-member raft node for the metadata in one
//! process.
//!
//! Most of the code is shared with the other server commands: see `settings/`, `directory/` and `startup/`.

mod help;
mod sign_in_link;
mod start;

use std::ffi::OsString;
use std::fmt;
use std::io::{self, Write as _};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use roadstead_cli_common::text_forms::DurationText;
use tokio_util::sync::CancellationToken;

use crate::settings::{self, Overrides, PullOptions, RoleDefaults, StorageSettings, Variable};
use crate::startup::error::CLOSE_FAILED;
use crate::startup::http_clients::HttpClients;
use crate::startup::listen::Listeners;
use crate::startup::process;
use crate::startup::restore::BackupSelector;
pub(crate) use help::{AFTER_LONG_HELP, LONG_ABOUT};
pub(crate) use start::Plan;
use start::Started;

// `serve` has no drain delay. It is a single server, so no load balancer needs time to choose another one.
const DEFAULTS: RoleDefaults = RoleDefaults { data_dir: "./roadstead-data", drain_delay: DurationText(Duration::ZERO) };

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.settings.fmt(f)
    }
}

/// Validates the settings. Reads files and the environment, writes nothing.
pub(crate) fn plan(
    options: Overrides<PullOptions>,
    restore: Option<BackupSelector>,
    afresh_code: Option<String>,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<Plan> {
    let settings = settings::resolve(options.merge()?, DEFAULTS, &variable)?;
    let clients = HttpClients::new(&settings.transport)?;
    Ok(Plan { settings, restore, afresh_code, clients })
}

/// Validates only the storage settings, for `--check-storage`.
pub(crate) fn storage(options: Overrides<PullOptions>, variable: Variable<'_>) -> Result<StorageSettings> {
    settings::resolve_storage(&options.merge()?.storage, variable)
}

/// Serves until a signal ends it.
pub(crate) fn run(plan: Plan) -> Result<()> {
    process::run("serve", plan.settings.options.log_format, |shutdown| serve(plan, shutdown))
}

async fn serve(plan: Plan, shutdown: CancellationToken) -> Result<()> {
    let listeners = Listeners::bind(&plan.settings).await?;
    let Started { node, gateway, banner, directory } = start::start(plan, &listeners, &shutdown).await?;

    // An error in printing the start-up banner is ignored: a closed standard output is no reason to stop the server.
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
                Err(anyhow!(
                    "the metadata node stopped: {reason}; check the disk that holds the data directory, then restart"
                ))
            }
        }
    };

    let closed = node.shutdown().await.context(CLOSE_FAILED);
    drop(directory);
    tracing::info!("ended");
    served.and(closed)
}
