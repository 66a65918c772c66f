//! Fetches the keys of identity providers and caches them. Each line below shows a state of the cached keys on the
//! left, and what happens in that state on the right.
//!
//! ```text
//!   younger than an hour ───────────────────► used
//!   older, or a token names an unknown key ─► fetched again, once for all requests, at most every half minute
//!   the provider is unavailable ────────────► cached keys are used for a day
//! ```

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_base::http_exchange::HttpExchange;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::single_flight::SingleFlight;
use roadstead_proto::configuration::identity_provider::{Jwks, ProviderSettings, WebUrl};
use roadstead_proto::limits;
use roadstead_proto::time::Monotonic;
use tracing::warn;
use url::Url;

use super::discovery::Discovery;
use super::key_algorithms::KeySet;
use super::request::{self, ProviderError, ProviderErrorKind};

/// How long a provider's keys and endpoints are used without fetching them again. A withdrawn key is refused after this
/// time.
pub(super) const PROVIDER_METADATA_TTL: Duration = Duration::from_hours(1);
/// How long cached keys are used while the provider is unavailable. A day is enough to notice the outage.
const PROVIDER_KEYS_STALE_IF_ERROR: Duration = Duration::from_hours(24);
/// The shortest interval between two fetches of a provider's keys, while the cached keys are usable. A new key is
/// therefore accepted within half a minute. Tokens with invented key IDs cause at most two requests a minute.
const PROVIDER_KEYS_FETCH_INTERVAL: Duration = Duration::from_secs(30);

/// Where a provider's signing keys are fetched from. Providers with an equal value share one cache entry.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct KeySource {
    issuer: WebUrl,
    jwks: Jwks,
}

impl KeySource {
    pub(super) fn of(settings: &ProviderSettings) -> Self {
        Self { issuer: settings.issuer.clone(), jwks: settings.jwks.clone() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyFreshness {
    /// The caller accepts the cached keys if they have not expired.
    Valid,
    /// The caller needs newer keys than the cached ones. They are fetched unless the last fetch was too recent.
    Newer,
}

/// Fetches and caches the keys of all providers.
pub(super) struct ProviderKeys {
    exchange: Arc<dyn HttpExchange>,
    cache: Cache<KeySource, Arc<Mutex<CachedKeys>>>,
    fetches: SingleFlight<KeySource, ()>,
}

#[derive(Default)]
struct CachedKeys {
    keys: Option<(Arc<KeySet>, Monotonic)>,
    /// Number of fetches, and the time of the last one.
    fetches: (u64, Monotonic),
    /// The error of the last fetch, if it failed.
    error: Option<ProviderError>,
}

impl CachedKeys {
    /// The cached keys, unless they are too old to use, and whether a refresh is due.
    fn usable(&self, now: Monotonic) -> Option<(&Arc<KeySet>, bool)> {
        let (keys, fetched_at) = self.keys.as_ref()?;
        let age = now.since(*fetched_at);
        if age >= PROVIDER_KEYS_STALE_IF_ERROR {
            return None;
        }

        let is_old = age >= PROVIDER_METADATA_TTL;
        Some((keys, is_old))
    }

    /// Whether to fetch the keys now.
    fn is_due(&self, required: KeyFreshness, now: Monotonic) -> bool {
        let usable = self.usable(now);
        if required == KeyFreshness::Valid && usable.is_some_and(|(_, is_old)| !is_old) {
            return false;
        }

        let (count, last) = self.fetches;
        // Without usable keys every sign-in fails, so a shorter interval between fetches applies.
        let interval = if usable.is_some() { PROVIDER_KEYS_FETCH_INTERVAL } else { limits::FAULT_TTL };
        count == 0 || now.since(last) >= interval
    }

    /// The cached keys, or the reason why there are none. `None` if no fetch has ended yet.
    fn outcome(&self, required: KeyFreshness, now: Monotonic) -> Option<Result<Arc<KeySet>, ProviderError>> {
        // If the caller needs newer keys and the last fetch failed, the error is returned instead of the cached keys.
        // The provider may have newer keys that could not be fetched.
        if let Some((keys, _)) = self.usable(now)
            && (required == KeyFreshness::Valid || self.error.is_none())
        {
            return Some(Ok(Arc::clone(keys)));
        }

        self.error.clone().map(Err)
    }
}

impl ProviderKeys {
    pub(super) fn new(exchange: Arc<dyn HttpExchange>) -> Self {
        // The keys of deleted providers are never removed explicitly. The cache evicts them when it is full.
        let capacity = 2 * limits::IDENTITY_PROVIDERS_MAX as u64;
        Self { exchange, cache: Cache::new(capacity), fetches: SingleFlight::default() }
    }

    /// Returns the signing keys of the provider at `source`. Fetches them first if the cached ones are missing or too
    /// old.
    pub(super) async fn of(
        &self,
        source: &KeySource,
        required: KeyFreshness,
        now: Monotonic,
    ) -> Result<Arc<KeySet>, ProviderError> {
        let cancelled = || ProviderError::of(&source.issuer, ProviderErrorKind::Cancelled);
        let cached = self.cache.get_or_default(source);
        let (is_due, has_keys, count) = {
            let cached = cached.lock();
            (cached.is_due(required, now), cached.usable(now).is_some(), cached.fetches.0)
        };

        if is_due {
            let exchange = Arc::clone(&self.exchange);
            let key = source.clone();
            let shared = Arc::clone(&cached);
            let update = move || async move {
                // The fetch is skipped if another request has fetched the keys since this one read the fetch counter.
                if shared.lock().fetches.0 == count {
                    let timeout = limits::IDENTITY_TIMEOUT;
                    let fetched = tokio::time::timeout(timeout, fetch_key_set(&*exchange, &key))
                        .await
                        .unwrap_or_else(|_| Err(ProviderError::of(&key.issuer, ProviderErrorKind::Timeout(timeout))));
                    record_fetch(&mut shared.lock(), &key, fetched, now);
                }
            };

            let fetch = self.fetches.run(source.clone(), update);
            if has_keys && required == KeyFreshness::Valid {
                // The cached keys are still usable, so the client waits only briefly for the provider.
                let _ = tokio::time::timeout(limits::UPSTREAM_STALE_DEADLINE, fetch).await;
            } else {
                fetch.await.map_err(|_| cancelled())?;
            }
        }

        cached.lock().outcome(required, now).ok_or_else(cancelled)?
    }
}

fn record_fetch(cached: &mut CachedKeys, source: &KeySource, fetched: Result<KeySet, ProviderError>, now: Monotonic) {
    cached.fetches = (cached.fetches.0 + 1, now);
    match fetched {
        Ok(keys) => {
            cached.keys = Some((Arc::new(keys), now));
            cached.error = None;
        }
        Err(error) => {
            warn!(issuer = %source.issuer, %error, "cannot fetch the keys of an identity provider");
            cached.error = Some(error);
        }
    }
}

const INSECURE_JWKS_URI: &str = "its jwks_uri must be an HTTPS URL, or have the same scheme as the issuer";
const NOT_A_KEY_SET: &str = "it is not a JSON Web Key Set";

async fn fetch_key_set(exchange: &dyn HttpExchange, source: &KeySource) -> Result<KeySet, ProviderError> {
    let url = match &source.jwks {
        Jwks::Url(url) => request::parse(url)?,
        Jwks::Discovery => discover(exchange, &source.issuer).await?,
    };
    let document = request::get_ok(exchange, &url).await?;
    KeySet::parse(&document).ok_or_else(|| ProviderError::new(&url, ProviderErrorKind::Content(NOT_A_KEY_SET)))
}

async fn discover(exchange: &dyn HttpExchange, issuer: &WebUrl) -> Result<Url, ProviderError> {
    let discovery = Discovery::fetch(exchange, issuer).await?;
    let issuer = request::parse(issuer)?;
    let insecure = || ProviderError::new(&issuer, ProviderErrorKind::Content(INSECURE_JWKS_URI));
    discovery.endpoint(&discovery.jwks_uri).ok_or_else(insecure)
}

#[cfg(test)]
#[path = "jwks_cache_tests.rs"]
mod tests;
