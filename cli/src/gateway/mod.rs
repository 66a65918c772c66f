//! `roadstead gateway`: runs one of several gateways that serve pulls. The metadata is on separate raft nodes, and the
//! blobs are in a shared bucket.
//!
//! The flags and their defaults are in `settings/cluster_options.rs` and `settings/options.rs`.

mod help;
mod join;
mod secrets;
mod settings;
mod start;

use std::ffi::OsString;
use std::fmt;
use std::io::{self, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use roadstead_proto::configuration::secret::Secret;
use tokio_util::sync::CancellationToken;

use crate::settings::{Overrides, SECRET_KEY_VARIABLE, StorageSettings, Variable, resolve_storage};
use crate::startup::http_clients::HttpClients;
use crate::startup::process;
use crate::startup::restore::BackupSource;
pub(crate) use help::{AFTER_LONG_HELP, LONG_ABOUT};
pub(crate) use settings::GatewayOptions;
pub(crate) use start::Plan;
use start::Started;

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.settings.fmt(f)
    }
}

/// Validates the settings. Reads files and the environment, writes nothing.
pub(crate) fn plan(
    options: Overrides<GatewayOptions>,
    afresh_code: Option<String>,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<Plan> {
    let is_check = options.is_check();
    let (settings, cluster) = settings::resolve(options.merge()?, &variable)?;
    // A start reads these files once it has locked the data directory, where the key may be.
    if is_check {
        if let Some(file) = &cluster.options.secret_key_file {
            secrets::key(settings.secret_key.as_ref(), None, file.clone())?;
        }
        secrets::admin_token(settings.admin_token.as_ref(), cluster.options.admin_token_file.as_deref())?;
    }

    let clients = HttpClients::new(&settings.transport)?;
    Ok(Plan { settings, cluster, afresh_code, clients })
}

/// Validates only the storage settings, for `--check-storage`. That check may run where the gateway's certificates and
/// other files do not exist yet.
pub(crate) fn storage(options: Overrides<GatewayOptions>, variable: Variable<'_>) -> Result<StorageSettings> {
    resolve_storage(&options.merge()?.pulls.storage, variable)
}

/// Reads a gateway's configuration file and the environment to find the store with the metadata backups, and the key
/// that decrypts them. Only these settings are validated: the restore may run on a machine where the gateway's other
/// settings are not valid.
pub(crate) fn backup_source(config: Option<&Path>, variable: Variable<'_>) -> Result<BackupSource> {
    let options = Overrides::<GatewayOptions>::of_environment(config)
        .context("an environment variable is invalid; run `roadstead gateway --check-config` to find out which")?;
    let GatewayOptions { cluster, pulls, .. } = options.merge()?;
    let storage = resolve_storage(&pulls.storage, variable)?;
    if storage.bucket.is_none() && cluster.shared_directory.is_none() {
        bail!(
            "no bucket is configured; set --config to a gateway's configuration file, or --snapshot to a snapshot \
             file"
        );
    }

    let key = variable(SECRET_KEY_VARIABLE).map(|key| Secret::trimmed(&key.to_string_lossy()));
    let data_dir = pulls.data_dir.unwrap_or_else(|| settings::DEFAULTS.data_dir.into());
    let key_file = cluster.secret_key_file.unwrap_or_else(|| data_dir.join("secret-key"));
    BackupSource::new(storage.bucket, cluster.shared_directory.unwrap_or_default(), key.as_ref(), key_file)
}

/// Serves until a signal ends it.
pub(crate) fn run(plan: Plan) -> Result<()> {
    process::run("gateway", plan.settings.options.log_format, |shutdown| serve(plan, shutdown))
}

async fn serve(plan: Plan, shutdown: CancellationToken) -> Result<()> {
    let Some(Started { gateway, pulls, admin, banner, directory }) = start::start(plan, &shutdown).await? else {
        tracing::info!("stopped while waiting for the nodes");
        return Ok(());
    };

    // An error in printing the start-up banner is ignored: a closed standard output is no reason to stop the server.
    let _ = write!(io::stdout(), "{banner}");
    tracing::info!(listen = %banner.listen, admin_listen = %banner.admin, "serving");

    gateway.serve(pulls, admin, shutdown).await;
    drop(directory);
    tracing::info!("ended");
    Ok(())
}
