//! The cluster page. It shows the regions, gateways and metadata nodes, the certificates, and the storage use.

mod certificates;
mod space;

use askama::Template;
use axum::Router;
use axum::response::{Html, IntoResponse as _};
use axum::routing::get;
use roadstead_api::{AttentionQuery, Cluster, ClusterGateway, NODE_LAG_MAX, Region, v1};
use roadstead_proto::time::{DAY, Timestamp};

use self::certificates::Certificate;
use self::space::Space;
use super::attention::AttentionList;
use crate::components::{Badge, Sign, State, Unavailable};
use crate::error::Result;
use crate::format::{self, counted};
use crate::visit::Visit;

pub fn routes() -> Router {
    Router::new()
        .route("/ui/cluster", get(|visit: Visit| show(visit, None)))
        .route("/ui/cluster/space", get(show_space))
}

#[derive(Template)]
#[template(path = "cluster/page.html")]
struct Page {
    /// `None` if the visitor may not see whether the servers are healthy.
    badge: Option<Badge>,
    details: String,
    problems: AttentionList,
    /// The state of the gateways and metadata nodes. `None` unless the visitor is an admin.
    cluster: Option<Cluster>,
    certificates: Result<Vec<Certificate>>,
    /// The section on storage use. `None` if the browser loads it with a separate request.
    space: Option<Space>,
}

async fn show(visit: Visit, space: Option<Space>) -> Result {
    let cluster = if visit.is_admin() { Some(visit.api.call(v1::SHOW_CLUSTER).await?) } else { None };
    let certificates = certificates::read(&visit, cluster.as_ref()).await;

    let mut items = visit.api.call(v1::SHOW_ATTENTION.fields(&AttentionQuery::default())).await?.items;
    items.retain(|item| item.kind.is_about_cluster());
    let problems = AttentionList::new(&visit, &items).without_actions();

    let mut badge = problems.badge();
    let details = match &cluster {
        None => {
            "You can see the certificates and the storage that your upstreams use. Only admins can see the servers."
                .to_owned()
        }
        Some(cluster) if problems.is_empty() => {
            badge = Some(Badge::new(Sign::Well, "Healthy"));
            format!("All servers are healthy. {}{}", redundancy(cluster), retention(cluster, visit.clock.now))
        }
        Some(cluster) => redundancy(cluster),
    };
    visit.page("Cluster", &Page { badge, details, problems, cluster, certificates, space })
}

async fn show_space(visit: Visit) -> Result {
    let space = Space::read(&visit).await;
    if visit.is_partial() { Ok(Html(space.render()?).into_response()) } else { show(visit, Some(space)).await }
}

fn region_without_spare(cluster: &Cluster) -> Option<&Region> {
    cluster
        .regions
        .iter()
        .find(|region| gateways_of(cluster, region).iter().filter(|gateway| !gateway.is_draining).count() < 2)
}

fn voting(cluster: &Cluster) -> String {
    match cluster.nodes.iter().filter(|node| node.is_voter == Some(true)).count() {
        0 => "Changes require a majority of the voters".to_owned(),
        1 => "Changes depend on a single node".to_owned(),
        voters => format!("Changes require {} of the {voters} voters", voters / 2 + 1),
    }
}

/// Describes which failures the cluster can tolerate.
fn redundancy(cluster: &Cluster) -> String {
    if cluster.nodes.is_empty() {
        return "A single process runs both the gateway and the metadata node, so pulls fail while it is stopped."
            .to_owned();
    }

    let gateways = match region_without_spare(cluster) {
        Some(region) => format!("Region “{}” has no second gateway to take over.", region.name),
        None => "If a gateway fails, another one in its region can take over.".to_owned(),
    };
    match cluster.spare_voters() {
        None => gateways,
        Some(0) => format!("{gateways} If a voting node fails, configuration changes will be refused."),
        Some(spare) => format!("{gateways} The metadata can tolerate the loss of {}.", counted(spare as u64, "voter")),
    }
}

/// A sentence on how long unused images stay in the cache. Empty if nothing has been evicted yet.
fn retention(cluster: &Cluster, now: Timestamp) -> String {
    let evictions = cluster.regions.iter().filter_map(|region| region.evicted_until.as_ref());
    match evictions.map(|until| now.since(format::timestamp(until)).as_secs() / DAY.as_secs()).min() {
        None => String::new(),
        Some(0) => " Unused images are evicted after less than a day.".to_owned(),
        Some(days) => format!(" Unused images are evicted after {}.", counted(days, "day")),
    }
}

fn gateways_of<'a>(cluster: &'a Cluster, region: &Region) -> Vec<&'a ClusterGateway> {
    cluster.gateways.iter().filter(|gateway| gateway.region == region.name).collect()
}

/// The texts for the gauge that compares a store's usage with its limit. Shares are in per cent.
struct Gauge {
    used_share: String,
    eviction_share: String,
    used: String,
    limit: String,
}

fn gauge(region: &Region) -> Option<Gauge> {
    let (used, limit, eviction) = (region.used_bytes?, region.limit_bytes?, region.eviction_bytes?);
    if limit == 0 {
        return None;
    }

    Some(Gauge {
        used_share: format!("{:.1}", format::share(used, limit) * 100.0),
        eviction_share: format!("{:.0}", format::share(eviction, limit) * 100.0),
        used: format::bytes(used),
        limit: format::bytes(limit),
    })
}

fn older(cluster: &Cluster, version: &str) -> Option<State> {
    (version != cluster.newest_version()).then(|| State::new(Sign::Warn, version))
}

fn lag(changes: &u64) -> State {
    match *changes {
        0 => State::new(Sign::Well, "up to date"),
        changes => {
            let sign = if changes > NODE_LAG_MAX { Sign::Warn } else { Sign::Well };
            State::new(sign, format!("{} behind", counted(changes, "change")))
        }
    }
}

fn duration(milliseconds: &u64) -> String {
    format::seconds((*milliseconds).max(1) as f64 / 1000.0)
}

#[cfg(test)]
mod tests {
    use roadstead_api::ClusterNode;

    use super::*;

    #[test]
    fn the_working_voters_decide_how_many_may_fail() {
        let voter = ClusterNode { is_voter: Some(true), ..ClusterNode::default() };
        let learner = ClusterNode { is_voter: Some(false), ..voter.clone() };
        let silent = ClusterNode { error: Some(String::new()), ..voter.clone() };
        for (nodes, expected) in [
            ([&voter, &voter, &voter], "The metadata can tolerate the loss of 1 voter."),
            ([&voter, &voter, &learner], "If a voting node fails, configuration changes will be refused."),
            ([&voter, &voter, &silent], "If a voting node fails, configuration changes will be refused."),
        ] {
            let cluster =
                Cluster { has_leader: true, nodes: nodes.into_iter().cloned().collect(), ..Cluster::default() };
            let text = redundancy(&cluster);
            assert!(text.ends_with(expected), "{text}");
        }
    }
}
