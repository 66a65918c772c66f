//! Provides the current password of each upstream account. Each gateway renews the passwords from cloud providers and
//! from files before they expire.
//!
//! Such a password is not part of the [`SourceId`] that identifies the account, so a renewal does not affect caches,
//! running downloads or limits. While renewals fail, the last password is used until it expires.

mod aws;
mod azure;
mod cloud_api;
mod google;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use roadstead_base::http_exchange::HttpExchange;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::{UpstreamCredentials, UpstreamView};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::upstream::{Auth, AuthMethod, SourceId};
use roadstead_proto::limits;
use roadstead_proto::text_file;
use roadstead_proto::time::Monotonic;
use tracing::{info, warn};

use self::cloud_api::{CloudApi, Login, RenewalResult};
use crate::error::UpstreamFault;
use crate::metrics::UpstreamMetrics;

/// In each pass, the background task starts at most this many password renewals for a group. A group may have thousands
/// of upstream accounts. A pull that needs a password renews it at once, regardless of this limit.
const RENEWALS_OF_A_GROUP_MAX: usize = 4;
/// A password is renewed after half of its lifetime, and at the latest after this time. A revoked cloud key is then
/// noticed hours before the last password expires and pulls fail.
const RENEWED_AFTER_MAX: Duration = Duration::from_mins(10);
/// Time limit for all requests that renew one password. It is shorter than a pull's own timeout, so that the pull can
/// report why the renewal failed.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(8);

/// Whether a text contains a token or key of Roadstead itself.
pub type IsOwnSecret = Box<dyn Fn(&str) -> bool + Send + Sync>;

#[derive(Clone, Default)]
struct PasswordState {
    /// The user name and password, and the time until which they may be sent.
    login: Option<(Login, Monotonic)>,
    renew_at: Monotonic,
    /// If renewals of the password are failing: when they began to fail, and the latest error message.
    failure: Option<(Monotonic, String)>,
}

#[derive(Default)]
struct Account {
    state: Mutex<PasswordState>,
    /// Held while the password is being renewed, so that only one renewal runs at a time.
    renewal: Arc<tokio::sync::Mutex<()>>,
}

impl Account {
    fn state(&self) -> PasswordState {
        self.state.lock().clone()
    }
}

type Failure = (GroupId, SourceId, Monotonic, UpstreamFault);

/// Provides the current password of each upstream account, and renews passwords from clouds and files before they
/// expire.
pub struct Passwords {
    cloud: CloudApi,
    /// Only files below this folder are read as passwords.
    folder: Option<PathBuf>,
    is_own_secret: IsOwnSecret,
    clock: Arc<dyn Clock>,
    accounts: Cache<SourceId, Arc<Account>>,
    failing: ArcSwap<BTreeMap<UpstreamId, Failure>>,
}

impl Passwords {
    /// The HTTP client `exchange` must not block private addresses, because the metadata services of clouds have
    /// link-local ones. That is safe, because `exchange` never gets a URL from a client's request.
    pub fn new(
        exchange: Arc<dyn HttpExchange>,
        clock: Arc<dyn Clock>,
        folder: Option<PathBuf>,
        is_own_secret: IsOwnSecret,
    ) -> Arc<Self> {
        let cloud = CloudApi { exchange, clock: Arc::clone(&clock) };
        let accounts = Cache::new(limits::SOURCES_IN_MEMORY);
        Arc::new(Self { cloud, folder, is_own_secret, clock, accounts, failing: ArcSwap::default() })
    }

    /// The current user name and password of an upstream; `None` if it is anonymous. A connection test (`is_test`)
    /// always renews a password from a cloud or a file.
    pub(crate) async fn current(&self, view: &UpstreamView, is_test: bool) -> Result<Option<Login>, UpstreamFault> {
        let method = view.upstream.settings.auth.method;
        if method == AuthMethod::Password {
            return stored_login(view).map_err(UpstreamFault::CredentialsSealed);
        }

        let account = self.accounts.get_or_default(&view.source);
        let valid_login = || {
            let (login, until) = account.state().login?;
            (self.clock.monotonic() < until).then_some(login)
        };

        // A password file is read for each sign-in, because its previous password may be revoked as soon as the file
        // changes.
        let is_forced = is_test || method == AuthMethod::File;
        if is_forced || valid_login().is_none() {
            let _renewal = account.renewal.lock().await;
            if is_forced || account.state().renew_at <= self.clock.monotonic() {
                Box::pin(self.renew(view, &account)).await;
            }
        }

        match (valid_login(), account.state().failure) {
            (Some(login), failure) if !is_test || failure.is_none() => Ok(Some(login)),
            (_, Some((_, cause))) => Err(UpstreamFault::NotRenewed(cause)),
            (_, None) => Err(UpstreamFault::NotRenewed("the new password has already expired".to_owned())),
        }
    }

    /// The upstreams whose last password renewal failed.
    pub(crate) fn failures(&self) -> Vec<Failure> {
        self.failing.load().values().cloned().collect()
    }

    /// Renews the passwords of all upstreams when they are due, also without pulls. Never returns.
    pub fn run<'a>(self: &'a Arc<Self>, snapshots: &'a Snapshots, metrics: &'a UpstreamMetrics) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let is_renewed = |view: &Arc<UpstreamView>| view.upstream.settings.auth.method != AuthMethod::Password;
            loop {
                let mut failing = BTreeMap::new();
                let mut started = BTreeMap::<GroupId, usize>::new();
                for view in snapshots.current().upstreams().filter(|view| is_renewed(view)) {
                    let account = self.accounts.get_or_default(&view.source);
                    let PasswordState { renew_at, failure, .. } = account.state();
                    let now = self.clock.monotonic();
                    if let Some((_, cause)) = failure {
                        let failure = (view.upstream.group, view.source.clone(), now, UpstreamFault::NotRenewed(cause));
                        failing.insert(view.upstream.id, failure);
                    }

                    // The per-group limit on renewals does not apply to password files. They have to be read in every
                    // pass of this loop, and only admins can configure them.
                    let is_file = view.upstream.settings.auth.method == AuthMethod::File;
                    let started = started.entry(view.upstream.group).or_default();
                    if renew_at <= now
                        && (is_file || *started < RENEWALS_OF_A_GROUP_MAX)
                        && let Ok(renewal) = Arc::clone(&account.renewal).try_lock_owned()
                    {
                        *started += usize::from(!is_file);
                        let passwords = Arc::clone(self);
                        let view = Arc::clone(view);
                        tokio::spawn(async move {
                            passwords.renew(&view, &account).await;
                            drop(renewal);
                        });
                    }
                }

                for upstream in self.failing.load().keys().chain(failing.keys()) {
                    metrics.renewal_fails(*upstream, failing.contains_key(upstream));
                }
                self.failing.store(Arc::new(failing));

                snapshots.wait_until(|snapshot| snapshot.upstreams().any(is_renewed)).await;
                tokio::time::sleep(limits::FAST_CHECK_EVERY).await;
            }
        })
    }

    async fn renew(&self, view: &UpstreamView, account: &Account) {
        let began = self.clock.monotonic();
        let renewed = tokio::time::timeout(RENEWAL_TIMEOUT, self.obtain(view)).await;

        let mut state = account.state.lock();
        match renewed.unwrap_or_else(|_| Err(format!("no response within {RENEWAL_TIMEOUT:?}"))) {
            Ok((login, lifetime)) => {
                // The password is used until shortly before its expiry, so that it does not expire during a request.
                let margin = (lifetime / 10).min(Duration::from_mins(1));
                state.login = Some((login, began.after(lifetime - margin)));

                let is_file = view.upstream.settings.auth.method == AuthMethod::File;
                let renew_in = if is_file { limits::FAST_CHECK_EVERY } else { (lifetime / 2).min(RENEWED_AFTER_MAX) };
                state.renew_at = began.after(renew_in);

                if state.failure.take().is_some() {
                    info!(upstream = %view.label, "renewing the upstream's credentials works again");
                }
            }
            Err(cause) => {
                let since = state.failure.as_ref().map_or(began, |(since, _)| *since);
                if since == began {
                    warn!(upstream = %view.label, cause, "the credentials of an upstream cannot be renewed; cached images are still served");
                }

                let retry_in = (began.since(since) / 2).clamp(limits::FAST_CHECK_EVERY, limits::WORK_RETRY_PAUSE_MAX);
                state.renew_at = self.clock.monotonic().after(retry_in);
                state.failure = Some((since, cause));
            }
        }
    }

    async fn obtain(&self, view: &UpstreamView) -> RenewalResult {
        let settings = &view.upstream.settings;
        let Auth { method, account, file } = &settings.auth;
        let role = Some(account.as_str()).filter(|role| !role.is_empty());
        let url = settings.url.api("");
        let host = url.host_str().unwrap_or_default();
        let keys = stored_login(view).map_err(|_| "the stored keys cannot be decrypted")?;

        if *method == AuthMethod::File {
            let password = self
                .read_password_file(file)
                .await
                .map_err(|error| format!("the file {file} cannot be used: {error}"))?;
            return Ok((Login { username: account.clone(), password }, Duration::MAX));
        }

        let cloud = AuthMethod::of_cloud_at(&settings.url).filter(|cloud| cloud == method);
        match (cloud, keys) {
            (Some(AuthMethod::Aws), keys) => aws::login(&self.cloud, host, keys, role).await,
            // Unless a role has to be assumed, no token exchange is needed: the registries of Google and Azure accept
            // the stored keys as a password.
            (Some(_), Some(keys)) if role.is_none() => Ok((keys, Duration::MAX)),
            (Some(AuthMethod::Google), keys) => google::login(&self.cloud, keys, role).await,
            (Some(AuthMethod::Azure), None) => azure::login(&self.cloud, host, role).await,
            _ => Err("the upstream's URL is not a registry of that cloud provider".to_owned()),
        }
    }

    async fn read_password_file(&self, path: &str) -> std::io::Result<Secret> {
        let refused = |reason| Err(std::io::Error::other(reason));
        let Some(folder) = &self.folder else {
            return refused(
                "password files are disabled; set auth_file_dir on the gateway to the directory that contains them",
            );
        };

        // Symbolic links are resolved first, so that a link cannot lead out of the allowed folder.
        let path = &tokio::fs::canonicalize(path).await?;
        let folder = tokio::fs::canonicalize(folder).await?;
        if !path.starts_with(folder) {
            return refused("it is outside the gateway's auth_file_dir");
        }

        // Opening a pipe would block a thread for ever.
        let file = tokio::fs::metadata(path).await?;
        if !file.is_file() || file.len() > limits::CREDENTIAL_MAX as u64 {
            return refused("it must be a regular file of at most 16 KiB");
        }

        // Files in `/proc` report a size of zero, whatever they contain.
        if file.len() == 0 {
            return refused("it is empty");
        }

        let password = read_secret(path.clone()).await?;
        match password.expose() {
            "" => refused("it is empty"),
            text if (self.is_own_secret)(text) => refused("it contains one of Roadstead's own secrets"),
            _ => Ok(password),
        }
    }
}

async fn read_secret(path: PathBuf) -> std::io::Result<Secret> {
    tokio::task::spawn_blocking(|| text_file::secret_in(path)).await?
}

fn stored_login(view: &UpstreamView) -> Result<Option<Login>, String> {
    match view.sign_in.clone() {
        UpstreamCredentials::Anonymous => Ok(None),
        UpstreamCredentials::Password { username, password } => Ok(Some(Login { username, password })),
        UpstreamCredentials::Sealed(reason) => Err(reason),
    }
}
