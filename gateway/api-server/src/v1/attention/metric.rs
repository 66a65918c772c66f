//! Exports the number of errors of each kind, so that Prometheus can alert on what nobody is looking at.
//!
//! Every gateway exports its own view, because some errors are visible only to the gateway that has them, and because
//! no gateway can be elected without the metadata. The alerts combine these views.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use roadstead_api::{AttentionKind, AttentionSeverity, ClusterNode};
use roadstead_base::metrics::KeyValue;
use tokio::time::{sleep, timeout};

use super::item::Scope;
use super::pulls::Pulls;
use super::{SOURCE_TIMEOUT, cluster, urgent_items};
use crate::metrics::AttentionMetrics;
use crate::services::Services;
use crate::v1::diagnosis::cluster::ClusterReader;

/// How often the errors are counted. That uses only what the gateway has in memory.
const ATTENTION_COUNTED_EVERY: Duration = Duration::from_secs(2);
/// The nodes are asked for their state only before every fifth count. A hundred gateways then ask ten times a second,
/// beside their hundred keep-alives.
const COUNTS_PER_PROBE: usize = 5;

/// Keeps `roadstead_attention_errors` and `roadstead_recent_pulls` up to date. Never returns.
pub fn export_attention(services: Arc<Services>, metrics: AttentionMetrics) -> BoxFuture<'static, ()> {
    // Boxed, so that it is compiled with this crate, which a release build does not optimise.
    Box::pin(export_for_ever(services, metrics))
}

async fn export_for_ever(services: Arc<Services>, metrics: AttentionMetrics) {
    let mut nodes = Vec::new();
    loop {
        if let Ok(probed) = timeout(SOURCE_TIMEOUT, ClusterReader::of(&services).nodes()).await {
            nodes = probed;
        }

        for _ in 0..COUNTS_PER_PROBE {
            export(&services, nodes.clone(), &metrics);
            services.diagnosis.pull_health.export();
            sleep(ATTENTION_COUNTED_EVERY).await;
        }
    }
}

fn export(services: &Services, nodes: Vec<ClusterNode>, metrics: &AttentionMetrics) {
    let snapshot = services.common.snapshots.current();
    let scope = Scope::new(None, &snapshot, services.common.clock.now());

    let mut errors = urgent_items(services, &scope, &Pulls::read(&services.diagnosis, &scope), None);
    errors.extend(cluster::findings(&ClusterReader::of(services).without_usage(nodes), scope.now).items);
    errors.retain(|item| item.severity == AttentionSeverity::Error);

    for kind in AttentionKind::ALL.iter().filter(|kind| kind.can_be_error()) {
        let count = errors.iter().filter(|item| item.kind == *kind).count();
        metrics.errors.set_with(KeyValue::new("kind", kind.name()), count as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUNBOOK: &str = include_str!("../../../../../docs/fixing/runbook.md");
    const ALERTS: &str = include_str!("../../../../../deploy/monitoring/alerts.yaml");
    const GENERAL_ALERT: &str = "RoadsteadNeedsAttention";

    /// A row of the runbook's table of kinds.
    struct Entry {
        kind: &'static str,
        effect_on_pulls: &'static str,
        /// Links to the sections that say what to do.
        remedy: &'static str,
    }

    fn entries() -> Vec<Entry> {
        let (_, table) = RUNBOOK.split_once("| Kind | Are pulls affected? |").unwrap();
        let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
        let entry = |row: &'static str| {
            let cells: Vec<_> = row.split('|').map(str::trim).collect();
            Entry { kind: cells[1].trim_matches('`'), effect_on_pulls: cells[2], remedy: cells[3] }
        };
        rows.map(entry).collect()
    }

    #[test]
    fn the_runbook_says_for_each_kind_of_error_whether_pulls_are_affected() {
        let errors = AttentionKind::ALL.iter().filter(|kind| kind.can_be_error());
        let expected: Vec<_> = errors.map(|kind| kind.name()).collect();
        assert_eq!(entries().iter().map(|entry| entry.kind).collect::<Vec<_>>(), expected);

        for Entry { kind, effect_on_pulls, .. } in entries() {
            let answers = ["Yes", "No", "Not yet"];
            let answer = effect_on_pulls.split(['.', ',']).next().unwrap();
            assert!(answers.contains(&answer), "the entry for `{kind}` must begin with one of {answers:?}");
        }
    }

    #[test]
    fn each_kind_of_error_has_either_its_own_alert_or_the_general_one() {
        let (_, rule) = ALERTS.split_once(&format!("- alert: {GENERAL_ALERT}")).unwrap();
        let (_, matcher) = rule.split_once("kind!=\"").unwrap();
        let excluded = matcher.split('"').next().unwrap();

        let mut with_own_alert = Vec::new();
        for Entry { kind, remedy, .. } in entries() {
            let section = remedy.strip_prefix('[').and_then(|link| link.split(']').next()).unwrap();
            if ALERTS.contains(&format!("- alert: {section}\n")) {
                with_own_alert.push(kind);
            } else {
                assert!(RUNBOOK.contains(&format!("\n### {kind}\n")), "the runbook has no section for `{kind}`");
            }
        }
        assert_eq!(with_own_alert, [excluded]);
    }
}
