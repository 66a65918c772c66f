//! Watches what expires in the configuration: tokens, and the certificate authorities of upstreams.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use roadstead_base::telemetry::expiry_warnings::{Expiries, Expiring};
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::clock::Clock;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;
use roadstead_upstream::transport::connection_settings::Certificates;

/// Tokens with a shorter lifetime cause no expiry warning: they are made for one job, and are meant to expire.
const WATCHED_LIFETIME_MIN: Duration = Duration::from_hours(2 * 24);
/// At most this many tokens, and as many upstream CA certificates, get an expiry metric and a daily warning. Those that
/// expire first are chosen.
const WATCHED_MAX: usize = 500;

/// The tokens that get an expiry warning, each with its expiry time. Short-lived tokens are left out.
pub fn tokens(snapshot: &Snapshot) -> Vec<(Expiring, Timestamp)> {
    let watched = snapshot.tokens.all().filter_map(|token| {
        let expires_at = token.expires_at.filter(|at| at.since(token.created_at) >= WATCHED_LIFETIME_MIN)?;
        let group_path = snapshot.group_path(token.group);
        Some((Expiring::Token { name: token.name.clone(), group: token.group, group_path }, expires_at))
    });
    watched.collect()
}

/// The CA certificates of upstreams, each with its expiry time. An upstream is left out if no registry uses it.
/// `includes` filters the certificates.
pub fn authorities(snapshot: &Snapshot, includes: impl Fn(&Expiring) -> bool) -> Vec<(Expiring, Timestamp)> {
    let upstreams: BTreeMap<_, _> = snapshot.upstreams().map(|view| (view.upstream.id, view)).collect();
    let watched = upstreams.into_values().filter_map(|view| {
        let upstream = &view.upstream;
        let expiring =
            Expiring::UpstreamCa { upstream: view.label.with_group(), id: upstream.id, group: upstream.group };
        if !includes(&expiring) {
            return None;
        }

        let pem = upstream.settings.ca.as_ref()?;
        let certificates = Certificates::from_pem(pem.as_bytes()).ok()?;
        Some((expiring, certificates.expires_at()?))
    });
    watched.collect()
}

fn first_to_expire(mut expiries: Vec<(Expiring, Timestamp)>) -> Vec<(Expiring, Timestamp)> {
    expiries.sort_by_cached_key(|(expiring, at)| (*at, expiring.name()));
    expiries.truncate(WATCHED_MAX);
    expiries
}

/// Keeps `expiries` up to date with the expiry times of the configured tokens and CA certificates. Never returns.
pub async fn run(expiries: Expiries, snapshots: Arc<Snapshots>, clock: Arc<dyn Clock>) {
    let mut revision = None;
    let mut watched = Vec::new();
    loop {
        let snapshot = snapshots.current();
        if revision != Some(snapshot.revision) {
            revision = Some(snapshot.revision);
            watched = [tokens(&snapshot), authorities(&snapshot, |_| true)].map(first_to_expire).concat();
        }
        drop(snapshot);

        expiries.update("configuration", &watched, clock.now());
        tokio::time::sleep(limits::FAST_CHECK_EVERY).await;
    }
}
