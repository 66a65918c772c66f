//! The cluster page. It shows the regions, gateways and metadata nodes, the certificates, and the storage use.

mod certificates;
mod space;
pub(crate) mod summary;

use askama::Template;
use axum::Router;
use axum::response::{Html, IntoResponse as _};
use axum::routing::get;
use roadstead_api::{Cluster, ClusterGateway, Region, v1};
use roadstead_proto::time::{DAY, Timestamp};

use self::certificates::Certificate;
use self::space::Space;
pub(super) use self::summary::{ClusterProblem, summary};
use self::summary::{LAG_MAX, newest_version, spare_voters};
use crate::components::{Sign, State, Unavailable};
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
    headline: String,
    details: String,
    /// The cluster's problems, except the worst one, which the page shows as its headline.
    problems: Vec<ClusterProblem>,
    /// The state of the gateways and metadata nodes. `None` unless the visitor is an admin.
    cluster: Option<Cluster>,
    certificates: Result<Vec<Certificate>>,
    /// The section on storage use. `None` if the browser loads it with a separate request.
    space: Option<Space>,
}

async fn show(visit: Visit, space: Option<Space>) -> Result {
    let cluster = if visit.is_admin() { Some(visit.api.call(v1::SHOW_CLUSTER).await?) } else { None };
    let certificates = certificates::read(&visit, cluster.as_ref()).await;

    let next_to_end = certificates.as_ref().ok().and_then(|certificates| certificates.first());
    let (headline, details) = headline(cluster.as_ref(), next_to_end, visit.clock.now);
    let problems = cluster.iter().flat_map(|cluster| summary(cluster).problems).skip(1).collect();
    visit.page("Cluster", &Page { headline, details, problems, cluster, certificates, space })
}

async fn show_space(visit: Visit) -> Result {
    let space = Space::read(&visit).await;
    if visit.is_partial() { Ok(Html(space.render()?).into_response()) } else { show(visit, Some(space)).await }
}

/// Returns the cluster page's headline and its subtitle. The headline names the worst problem, if there is one.
fn headline(cluster: Option<&Cluster>, next_to_end: Option<&Certificate>, now: Timestamp) -> (String, String) {
    let certificate = next_to_end.and_then(Certificate::warning);
    let Some(cluster) = cluster else {
        return (
            certificate.unwrap_or_else(|| "Only admins see the gateways and nodes.".to_owned()),
            "You can see the certificates and the space of your group. The rest takes the role admin.".to_owned(),
        );
    };

    let summary = summary(cluster);
    match (summary.problems.into_iter().next(), certificate) {
        (Some(problem), _) => (problem.fact, format!("{} {}.", problem.consequence, summary.sentence)),
        (None, Some(certificate)) => (certificate, format!("{}. {}", summary.sentence, redundancy(cluster))),
        (None, None) => {
            (format!("{}.{}", summary.sentence, what_may_fail(cluster)), redundancy(cluster) + &retention(cluster, now))
        }
    }
}

/// A sentence on which failures the cluster tolerates. Empty if the number of working raft voters is unknown.
fn what_may_fail(cluster: &Cluster) -> &'static str {
    match (spare_voters(cluster), region_without_spare(cluster)) {
        (None, _) => "",
        (Some(0), Some(_)) => " A single failure can have an effect.",
        (Some(0), None) => " A gateway may fail, but no voter.",
        (Some(_), Some(_)) => " Any one node may fail.",
        (Some(_), None) => " Any one of them may fail.",
    }
}

fn region_without_spare(cluster: &Cluster) -> Option<&Region> {
    cluster
        .regions
        .iter()
        .find(|region| gateways_of(cluster, region).iter().filter(|gateway| !gateway.is_draining).count() < 2)
}

fn voting(cluster: &Cluster) -> String {
    match cluster.nodes.iter().filter(|node| node.is_voter == Some(true)).count() {
        0 => "Changes need a majority of the voters".to_owned(),
        1 => "Changes need the only voter".to_owned(),
        voters => format!("Changes need {} of the {voters} voters", voters / 2 + 1),
    }
}

fn redundancy(cluster: &Cluster) -> String {
    if cluster.nodes.is_empty() {
        return "One process is both gateway and metadata node. Pulls fail while it is stopped.".to_owned();
    }

    match region_without_spare(cluster) {
        Some(region) => format!("The region “{}” has no second gateway to take over.", region.name),
        None => "If a gateway fails, another one of its region can take over.".to_owned(),
    }
}

/// A sentence on how long unused images stay in the cache. Empty if nothing has been evicted yet.
fn retention(cluster: &Cluster, now: Timestamp) -> String {
    let evictions = cluster.regions.iter().filter_map(|region| region.evicted_until.as_ref());
    match evictions.map(|until| now.since(format::timestamp(until)).as_secs() / DAY.as_secs()).min() {
        None => String::new(),
        Some(0) => " Unused images stay for less than a day.".to_owned(),
        Some(days) => format!(" Unused images stay for {}.", counted(days, "day")),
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
    (version != newest_version(cluster)).then(|| State::new(Sign::Warn, version))
}

fn lag(changes: &u64) -> State {
    match *changes {
        0 => State::new(Sign::Well, "up to date"),
        changes => {
            let sign = if changes > LAG_MAX { Sign::Warn } else { Sign::Well };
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
    fn the_voters_decide_what_may_fail() {
        let voter = ClusterNode { address: "a:1".to_owned(), is_voter: Some(true), ..ClusterNode::default() };
        let learner = ClusterNode { is_voter: Some(false), ..voter.clone() };
        let silent = ClusterNode { error: Some(String::new()), ..voter.clone() };
        for (nodes, expected) in [
            (vec![&voter, &voter, &voter], "2 gateways and 3 nodes answer. Any one of them may fail."),
            (vec![&voter, &voter, &learner], "2 gateways and 3 nodes answer. A gateway may fail, but no voter."),
            (
                vec![&voter, &voter, &silent],
                "The node a:1 does not answer. If another voter fails, changes are refused.",
            ),
            (vec![&voter, &voter, &voter, &voter, &silent], "The node a:1 does not answer. 1 more voter may fail"),
        ] {
            let cluster = Cluster {
                has_leader: true,
                regions: vec![Region::default()],
                gateways: vec![ClusterGateway::default(); 2],
                nodes: nodes.into_iter().cloned().collect(),
                ..Cluster::default()
            };
            let (headline, details) = headline(Some(&cluster), None, Timestamp(0));
            assert!(format!("{headline} {details}").starts_with(expected), "{headline} {details}");
        }
    }

    #[test]
    fn the_headline_has_the_worst_fact_that_the_visitor_may_know() {
        let well = Cluster { has_leader: true, ..Cluster::default() };
        let leaderless = Cluster::default();
        for (cluster, days_left, expected) in [
            (Some(&well), 30, "The server answers."),
            (Some(&well), 12, "The certificate for a.example ends in 12 days."),
            (Some(&leaderless), 12, "The metadata accepts no changes."),
            (None, 30, "Only admins see the gateways and nodes."),
            (None, -1, "The certificate for a.example has expired."),
        ] {
            let certificate = Certificate { purpose: "a.example".to_owned(), ends: String::new(), days_left };
            assert_eq!(headline(cluster, Some(&certificate), Timestamp(0)).0, expected);
        }
    }
}
