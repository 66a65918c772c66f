//! Turns the rows of the series of digests into the answer of `roadstead image who`. A popular image has tens of
//! thousands of rows, so this is not in the crate of the API's handlers, which `cargo build --release` does not optimise.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use roadstead_api::{Puller, Pullers, Time};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::records::statistics::{Counts, PullerKey, PullerRow, RecalledImage, UNKNOWN_DIGEST};

/// One entry for each client, full name and digest, sorted by team.
pub fn sum(rows: Vec<PullerRow>, recalled: &[RecalledImage], configuration: &Configuration) -> Vec<Puller> {
    let mut names = HashMap::new();
    let mut sums = BTreeMap::<_, (BTreeSet<String>, Counts)>::new();
    for PullerRow { key: PullerKey { group, repository, digest, upstream, account, tag, .. }, counts } in rows {
        let name: &String = names.entry((group, upstream, repository)).or_insert_with_key(|(_, _, repository)| {
            match upstream.and_then(|id| configuration.upstream(id)) {
                Some(found) => found.full_name(group, repository).into(),
                None => repository.to_string(),
            }
        });
        let (tags, sum) = sums.entry((group, account, name.clone(), digest)).or_default();
        if let Some(tag) = tag {
            tags.insert(tag.as_str().to_owned());
        }
        sum.add(counts);
    }

    let recalled: HashSet<_> = recalled.iter().collect();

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
            is_recalled: recalled.contains(&RecalledImage { group, digest }),
            digest: if digest == UNKNOWN_DIGEST { String::new() } else { digest.to_string() },
            first_at: Time::from(counts.first_pulled_at.unwrap_or_default()),
            last_at: Time::from(counts.last_pulled_at.unwrap_or_default()),
            pulls: counts.distinct_pulls(),
        });
    }

    pullers.sort_by(|a, b| (a.group_id, &a.team).cmp(&(b.group_id, &b.team)));
    pullers
}

pub fn to_json(answer: &Pullers) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(answer)
}
