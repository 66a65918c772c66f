//! Turns the rows of the series of digests into the answer of `roadstead image who`. A popular image has tens of
//! thousands of rows, so this is not in the crate of the API's handlers, which `cargo build --release` does not optimise.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use roadstead_api::{Puller, Pullers, Time};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::records::statistics::{Counts, RecalledImage, StatisticsRow, UNKNOWN_DIGEST};
use roadstead_proto::time::Timestamp;

/// One entry for each client, full name and digest, sorted by team.
pub fn sum(rows: Vec<StatisticsRow>, recalled: &[RecalledImage], configuration: &Configuration) -> Vec<Puller> {
    let mut names = HashMap::new();
    let mut sums = BTreeMap::<_, (BTreeSet<String>, Counts)>::new();
    for row in rows {
        let (group, upstream, counts) = (GroupId(row.group()), UpstreamId(row.upstream()), row.counts());
        let name: &String =
            names.entry((group, upstream, row.repository)).or_insert_with_key(|(_, _, repository)| match configuration
                .upstream(upstream)
            {
                Some(found) => format!("{}/{repository}", found.host_for(group)),
                None => repository.clone(),
            });
        let (tags, sum) = sums.entry((group, row.account, name.clone(), row.digest)).or_default();
        if !row.tag.is_empty() {
            tags.insert(row.tag);
        }
        sum.add(counts);
    }

    let recalled: HashSet<_> = recalled.iter().map(|image| (image.group, image.digest.as_str())).collect();

    let mut pullers: Vec<Puller> = Vec::new();
    for ((group, principal, name, digest), (tags, counts)) in sums {
        let team = match pullers.last() {
            Some(last) if last.group_id == group.0 && last.principal == principal => last.team.clone(),
            _ => configuration.team(group, &principal),
        };
        pullers.push(Puller {
            group_id: group.0,
            team,
            principal,
            name,
            tags,
            is_recalled: recalled.contains(&(group.0, digest.as_str())),
            digest: if digest == UNKNOWN_DIGEST { String::new() } else { digest },
            first_at: Time::from(Timestamp(counts.first_pulled_at)),
            last_at: Time::from(Timestamp(counts.last_pulled_at)),
            pulls: counts.distinct_pulls(),
        });
    }

    pullers.sort_by(|a, b| (a.group_id, &a.team).cmp(&(b.group_id, &b.team)));
    pullers
}

pub fn to_json(answer: &Pullers) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(answer)
}
