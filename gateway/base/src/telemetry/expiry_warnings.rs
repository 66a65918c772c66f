//! Watches when the certificates and tokens of a process expire. The days left are reported as metrics and as warnings
//! in the log.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::{IntGaugeVec, Opts, Registry};
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::limits::EXPIRY_WARNING_DAYS;
use roadstead_proto::time::Timestamp;
use tracing::warn;

/// Something that expires.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Expiring {
    /// The certificates in a file that this process has loaded. Holds the name of the setting that points to the file.
    File(String),
    /// The certificate authorities in the settings of an upstream.
    UpstreamCa {
        /// The name of the upstream, qualified by its group.
        upstream: String,
        id: UpstreamId,
        group: GroupId,
    },
    Token {
        name: String,
        group: GroupId,
        group_path: String,
    },
}

impl Expiring {
    /// The name of the certificate or token in metrics, logs and the management API.
    pub fn name(&self) -> String {
        match self {
            Self::File(name) | Self::Token { name, .. } => name.clone(),
            Self::UpstreamCa { upstream, .. } => format!("upstream {upstream} ca"),
        }
    }

    fn warn(&self, days_left: i64) {
        let state = if days_left < 0 { "has expired" } else { "expires soon" };
        match self {
            Self::File(certificate) => warn!(
                certificate,
                days_left,
                "the certificate {state} (it may be another one in the same file): \
                 replace the files; no restart is needed"
            ),
            Self::UpstreamCa { id, .. } => warn!(
                certificate = self.name(),
                days_left,
                "the certificate {state}: replace it with `roadstead upstream update {id} --upstream-ca FILE`"
            ),
            Self::Token { name, group_path, .. } => warn!(
                token = name,
                group = group_path,
                days_left,
                "the token {state}: renew it with `roadstead token rotate`, and give its clients the new secret"
            ),
        }
    }
}

/// The watched certificates and tokens, each with its expiry and the days that were left at the last update.
type Watched = HashSet<(Expiring, Timestamp, i64)>;

/// The certificates and tokens whose expiry a process watches. Clones share them.
#[derive(Debug, Clone)]
pub struct Expiries {
    by_source: Arc<Mutex<BTreeMap<String, Watched>>>,
    // `certificates` and `tokens` are Prometheus gauges, because OpenTelemetry instruments cannot remove the series of
    // a revoked token.
    certificates: IntGaugeVec,
    tokens: IntGaugeVec,
}

impl Expiries {
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        let gauge = |name: &str, help: &str, labels: &[&str]| {
            let gauge = IntGaugeVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(gauge.clone())).map(|()| gauge)
        };
        Ok(Self {
            by_source: Arc::default(),
            certificates: gauge(
                "roadstead_certificate_days_left",
                "Days until a certificate expires",
                &["certificate"],
            )?,
            tokens: gauge("roadstead_token_days_left", "Days until a token expires", &["group", "token"])?,
        })
    }

    fn series(&self, expiring: &Expiring) -> (&IntGaugeVec, Vec<String>) {
        match expiring {
            Expiring::Token { name, group_path, .. } => (&self.tokens, vec![group_path.clone(), name.clone()]),
            certificate => (&self.certificates, vec![certificate.name()]),
        }
    }

    /// Sets the certificates and tokens to watch for the caller named `source`, replacing its previous list. Logs a
    /// warning once a day for each one that has fewer than [`EXPIRY_WARNING_DAYS`] left.
    pub fn update(&self, source: &str, expiries: &[(Expiring, Timestamp)], now: Timestamp) {
        let after: Watched = expiries.iter().map(|(what, at)| (what.clone(), *at, now.days_until(*at))).collect();
        let before = self.by_source.lock().insert(source.to_owned(), after.clone()).unwrap_or_default();

        for (expiring, ..) in before.difference(&after) {
            if expiries.iter().all(|(other, _)| other != expiring) {
                let (gauge, labels) = self.series(expiring);
                // The error is ignored, because removing a series fails only if it does not exist.
                let _ = gauge.remove_label_values(&labels);
            }
        }

        for (expiring, _, days_left) in after.difference(&before) {
            let (gauge, labels) = self.series(expiring);
            gauge.with_label_values(&labels).set(*days_left);
            if *days_left < EXPIRY_WARNING_DAYS {
                expiring.warn(*days_left);
            }
        }
    }

    /// The certificate files of this process.
    pub fn files(&self) -> Vec<(Expiring, Timestamp)> {
        let by_source = self.by_source.lock();
        let files = by_source.values().flatten().filter(|(expiring, ..)| matches!(expiring, Expiring::File(_)));
        files.map(|(expiring, at, _)| (expiring.clone(), *at)).collect()
    }
}
