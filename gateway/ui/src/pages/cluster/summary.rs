//! Describes the state of the cluster in sentences, for the cluster page and the overview page. Does no I/O.

use roadstead_api::Cluster;

use crate::components::Sign;
use crate::format::{self, count, counted};

/// A metadata node whose raft log is more than this many changes behind is reported as a problem. A smaller lag is
/// normal while changes are being replicated.
pub const LAG_MAX: u64 = 1000;

pub struct ClusterSummary {
    /// The cluster's state in one sentence, such as "5 gateways and 4 nodes answer", without a full stop.
    pub sentence: String,
    /// The cluster's problems, the most severe first.
    pub problems: Vec<ClusterProblem>,
}

pub struct ClusterProblem {
    pub sign: Sign,
    /// States the problem in one sentence, which a page may use as its headline.
    pub fact: String,
    /// The effect of the problem, and what the operator should do.
    pub consequence: String,
}

impl ClusterProblem {
    fn warning(fact: impl ToString, consequence: impl ToString) -> Self {
        Self { sign: Sign::Warn, fact: fact.to_string(), consequence: consequence.to_string() }
    }
}

pub fn summary(cluster: &Cluster) -> ClusterSummary {
    // The list of gateways may be empty, because a gateway is listed only after its first status report. The gateway
    // that serves this page is evidently running, so the count is at least one.
    let gateways = counted(cluster.gateways.len().max(1) as u64, "gateway");
    let nodes = cluster.nodes.iter().filter(|node| node.error.is_none()).count() as u64;
    let sentence = match cluster.nodes.len() {
        0 if cluster.gateways.len() <= 1 => "The server answers".to_owned(),
        0 => format!("{gateways} answer"),
        _ if !cluster.has_leader => "This gateway answers".to_owned(),
        _ => format!("{gateways} and {} answer", counted(nodes, "node")),
    };

    let clocks = cluster.wrong_clocks.iter().map(|clock| {
        ClusterProblem::warning(format::sentence(clock), "Check the time synchronisation (NTP) of both machines.")
    });
    let problems = [
        node_problems(cluster),
        store_problems(cluster),
        backup_problems(cluster),
        clocks.collect(),
        version_problems(cluster),
    ];
    ClusterSummary { sentence, problems: problems.into_iter().flatten().collect() }
}

/// How many more raft voters may fail before the cluster loses its quorum. `None` if there is no leader, or if the
/// voters are unknown.
pub fn spare_voters(cluster: &Cluster) -> Option<usize> {
    let voters = || cluster.nodes.iter().filter(|node| node.is_voter == Some(true));
    let working = voters().filter(|node| node.error.is_none() && node.problem.is_none()).count();
    let total = voters().count();
    (cluster.has_leader && total > 0).then(|| working.saturating_sub(total / 2 + 1))
}

fn node_problems(cluster: &Cluster) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    if !cluster.has_leader {
        problems.push(ClusterProblem::warning(
            "The metadata accepts no changes.",
            "Pulls work for now. Changes are refused until a majority of the voting nodes answers and can write.",
        ));
    }

    let silent: Vec<&str> =
        cluster.nodes.iter().filter(|node| node.error.is_some()).map(|node| &*node.address).collect();
    let advice = match spare_voters(cluster) {
        None => "“roadstead cluster status” shows how many more may fail.".to_owned(),
        Some(0) => "If another voter fails, changes are refused.".to_owned(),
        Some(spare) => format!("{} may fail without an effect.", counted(spare as u64, "more voter")),
    };
    match silent[..] {
        [] => {}
        [node] => problems.push(ClusterProblem::warning(format!("The node {node} does not answer."), &advice)),
        _ => problems.push(ClusterProblem::warning(
            format!("{} of {} nodes do not answer.", silent.len(), cluster.nodes.len()),
            format!("They are {}. {advice}", format::list(&silent)),
        )),
    }

    for node in &cluster.nodes {
        if let Some(problem) = &node.problem {
            let fact = format!("The node {} reports a problem.", node.address);
            problems.push(ClusterProblem::warning(fact, format!("{} {advice}", format::sentence(problem))));
        }
        if let Some(lag) = node.lag.filter(|lag| *lag > LAG_MAX) {
            problems.push(ClusterProblem::warning(
                format!("The node {} is {} changes behind.", node.address, count(lag)),
                "If it does not catch up, check its disk and its connection to the leader.",
            ));
        }
    }

    problems
}

fn store_problems(cluster: &Cluster) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    for region in &cluster.regions {
        let (state, advice) = if region.has_other_owner {
            (
                "belongs to another cluster",
                "Restore the backup of that cluster, or take the store over with “roadstead cache take-over” if it is gone for good.",
            )
        } else if region.is_failing {
            ("refuses writes", "The log of the gateway has the cause.")
        } else if region.is_full {
            ("is full", "If that lasts, raise its limit or free space on its disk.")
        } else {
            continue;
        };

        problems.push(ClusterProblem::warning(
            format!("The store of the region “{}” {state}.", region.name),
            format!("Pulls work, but new layers are not cached. {advice}"),
        ));
    }
    problems
}

fn backup_problems(cluster: &Cluster) -> Vec<ClusterProblem> {
    let own = cluster.regions.iter().filter(|region| !region.has_other_owner);
    let overdue = own.filter(|region| region.backups.as_ref().is_some_and(|backups| backups.is_overdue));
    let problems = overdue.map(|region| {
        ClusterProblem::warning(
            format!("The backup of the metadata in the region “{}” is overdue.", region.name),
            "A loss of the nodes would lose all changes since the last one. The logs of the gateways have the cause.",
        )
    });
    problems.collect()
}

fn version_problems(cluster: &Cluster) -> Vec<ClusterProblem> {
    let newest = newest_version(cluster);
    let gateways = cluster.gateways.iter().filter(|gateway| gateway.version != newest).count();
    let nodes = cluster.nodes.iter().filter(|node| node.version.as_deref().is_some_and(|own| own != newest)).count();

    let mut problems = Vec::new();
    for (older, noun) in [(nodes, "node"), (gateways, "gateway")] {
        let fact = match older {
            0 => continue,
            1 => format!("One {noun} runs an older version."),
            _ => format!("{older} {noun}s run an older version."),
        };
        problems.push(ClusterProblem::warning(fact, format!("Finish the upgrade to {newest}.")));
    }
    problems
}

pub fn newest_version(cluster: &Cluster) -> &str {
    let order = |version: &&str| {
        let numbers: Vec<u64> = version.split(['.', '-']).take(3).map(|part| part.parse().unwrap_or(0)).collect();
        // A release is newer than its release candidates.
        (numbers, !version.contains('-'))
    };

    let of_nodes = cluster.nodes.iter().filter_map(|node| node.version.as_deref());
    cluster
        .gateways
        .iter()
        .map(|gateway| gateway.version.as_str())
        .chain(of_nodes)
        .max_by_key(order)
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use roadstead_api::{ClusterGateway, ClusterNode, Region};

    use super::*;

    fn cluster(versions: &[&str], answers: &[bool]) -> Cluster {
        let gateway = |version: &&str| ClusterGateway { version: (*version).to_owned(), ..ClusterGateway::default() };
        let node = |answers: &bool| ClusterNode {
            address: "a:7000".to_owned(),
            error: (!answers).then(String::new),
            ..ClusterNode::default()
        };
        Cluster {
            has_leader: true,
            gateways: versions.iter().map(gateway).collect(),
            nodes: answers.iter().map(node).collect(),
            ..Cluster::default()
        }
    }

    #[test]
    fn the_summary_counts_what_answers_and_names_the_worst_problem_first() {
        let full = Region { name: "eu".to_owned(), is_full: true, ..Region::default() };
        let backups = Some(roadstead_api::Backups { newest_at: None, is_overdue: true });
        let overdue = Region { name: "us".to_owned(), backups, ..Region::default() };
        let foreign = Region { name: "eu".to_owned(), has_other_owner: true, ..overdue.clone() };
        for (cluster, sentence, facts) in [
            (
                Cluster { regions: vec![overdue, foreign], ..cluster(&[], &[]) },
                "The server answers",
                &[
                    "The store of the region “eu” belongs to another cluster.",
                    "The backup of the metadata in the region “us” is overdue.",
                ][..],
            ),
            (cluster(&["0.2.0"], &[]), "The server answers", &[]),
            (cluster(&["0.2.0"; 5], &[true; 4]), "5 gateways and 4 nodes answer", &[]),
            (
                cluster(&["0.10.0", "0.9.1", "0.10.0"], &[true, true, false]),
                "3 gateways and 2 nodes answer",
                &["The node a:7000 does not answer.", "One gateway runs an older version."],
            ),
            (
                Cluster { has_leader: false, ..cluster(&["0.2.0"; 2], &[true, false, false]) },
                "This gateway answers",
                &["The metadata accepts no changes.", "2 of 3 nodes do not answer."],
            ),
            (
                Cluster { regions: vec![full], ..cluster(&[], &[]) },
                "The server answers",
                &["The store of the region “eu” is full."],
            ),
        ] {
            let summary = summary(&cluster);
            assert_eq!(summary.sentence, sentence);
            assert_eq!(summary.problems.iter().map(|problem| problem.fact.as_str()).collect::<Vec<_>>(), facts);
        }
    }
}
