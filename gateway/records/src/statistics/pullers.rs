//! Turns the rows of the series of digests into the answer of `roadstead image who`.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use roadstead_api::{Puller, Time};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::records::statistics::{Counts, PullerKey, PullerRow, RecalledImage, UNKNOWN_DIGEST};

/// One entry for each client, full name and digest, sorted by team.
pub fn sum(rows: Vec<PullerRow>, recalled: &[RecalledImage], configuration: &Configuration) -> Vec<Puller> {
    let mut present_hosts = HashMap::new();
    let mut sums = BTreeMap::<_, (BTreeSet<String>, Counts)>::new();
    for PullerRow { key, counts } in rows {
        let is_direct = key.is_direct();
        let PullerKey { group, repository, digest, upstream, host, account, tag, .. } = key;
        let present_host = || Some(configuration.upstream(upstream?)?.host_for(group));
        let host = host.or_else(|| present_hosts.entry((group, upstream)).or_insert_with(present_host).clone());
        let name = host.map_or_else(|| repository.to_string(), |host| FullName::new(&host, &repository).into());
        let (tags, sum) = sums.entry((group, account, name, digest, is_direct)).or_default();
        if let Some(tag) = tag {
            tags.insert(tag.as_str().to_owned());
        }
        sum.add(counts);
    }

    let recalled: HashSet<_> = recalled.iter().collect();

    let mut pullers: Vec<Puller> = Vec::new();
    for ((group, who, name, digest, is_direct), (tags, counts)) in sums {
        let team = match pullers.last() {
            Some(last) if last.group_id == group.0 && last.who == who => last.team.clone(),
            _ => configuration.team(group, &who),
        };
        pullers.push(Puller {
            group_id: group.0,
            team,
            who,
            name,
            tags,
            is_recalled: recalled.contains(&RecalledImage { group, digest }),
            is_direct,
            digest: if digest == UNKNOWN_DIGEST { String::new() } else { digest.to_string() },
            first_at: Time::from(counts.first_pulled_at.unwrap_or_default()),
            last_at: Time::from(counts.last_pulled_at.unwrap_or_default()),
            pulls: counts.distinct_pulls(),
        });
    }

    pullers.sort_by(|a, b| (a.group_id, &a.team).cmp(&(b.group_id, &b.team)));
    pullers
}
