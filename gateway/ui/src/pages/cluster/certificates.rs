//! The rows of the table of certificates.

use roadstead_api::{Cluster, Time, v1};
use roadstead_proto::limits::EXPIRY_WARNING_DAYS;

use crate::components::{Sign, State};
use crate::error::Result;
use crate::format::timestamp;
use crate::visit::Visit;

const ROWS_MAX: usize = 50;

pub struct Certificate {
    /// What the certificate is used for, such as a host name.
    pub purpose: String,
    pub ends: String,
    pub days_left: i64,
}

impl Certificate {
    /// The status mark of a certificate that has expired or expires soon. `None` for any other certificate.
    pub fn state(&self) -> Option<State> {
        match self.days_left {
            ..0 => Some(State::new(Sign::Bad, "expired")),
            days @ 0..EXPIRY_WARNING_DAYS => Some(State::new(Sign::Warn, days)),
            _ => None,
        }
    }
}

/// Reads the certificates, ordered by expiry with the earliest first.
pub async fn read(visit: &Visit, cluster: Option<&Cluster>) -> Result<Vec<Certificate>> {
    let row = |purpose: String, end: &Time| Certificate {
        purpose,
        ends: visit.clock.format(timestamp(end), "%-d %B %Y"),
        days_left: visit.clock.now.days_until(timestamp(end)),
    };

    let expiries = visit.list(v1::LIST_EXPIRIES).await?;
    let certificates = expiries.iter().filter(|expiry| expiry.kind == "certificate");
    let mut rows: Vec<Certificate> =
        certificates.map(|expiry| row(purpose(&expiry.name, visit.host()), &expiry.expires_at)).collect();

    if let Some(cluster) = cluster {
        for other in cluster.gateways.iter().filter(|other| other.name != cluster.gateway) {
            if let Some(end) = &other.certificate_expires_at {
                rows.push(row(format!("Gateway “{}”", other.name), end));
            }
        }
    }

    rows.sort_by_key(|row| row.days_left);
    rows.truncate(ROWS_MAX);
    Ok(rows)
}

/// Describes what a certificate is for. The API identifies it only by the name of its setting.
fn purpose(setting: &str, host: &str) -> String {
    match setting {
        "server" => host.to_owned(),
        "cluster" => "This gateway (cluster traffic)".to_owned(),
        "cluster_ca" => "Cluster CA".to_owned(),
        other => other.to_owned(),
    }
}
