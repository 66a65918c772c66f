//! Finds which account has got which digest.
//!
//! The rows of a repository are adjacent. A search for a digest visits each repository of the group, which costs two
//! lookups for each, and saves a second table. A search for many digests is cheapest if they are adjacent too.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Bound;

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::decision::{DecisionKind, DigestDecision};
use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::configuration::team::ANONYMOUS;
use roadstead_proto::image::digest::{Algorithm, Digest, decode_hex};
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::limits::PULLERS_FOUND_MAX;
use roadstead_proto::metadata::row::Children;
use roadstead_proto::records::notices::{ClientsPage, ClientsQuery, ImageClient};
use roadstead_proto::records::statistics::{
    Counts, PullerKey, PullerRow, PullersPage, PullersQuery, RecalledImage, UNKNOWN_DIGEST,
};
use roadstead_proto::time::Timestamp;

use super::related_manifests::RelatedManifests;
use super::single::{counters, upstream};
use crate::records::pullers::count;
use crate::resource_tables::load_resources;
use crate::rows::{Rows, RowsError};
use crate::table::{AsKey as _, CHILDREN, DECISIONS, LOST_GATEWAYS, PULLERS, Row};

/// The most rows that a query reads, including those of other teams and periods.
const READ_MAX: usize = 10 * PULLERS_FOUND_MAX;
/// The number of rows that one page of a repository's clients examines.
const CLIENTS_PAGE: usize = 5000;

pub(crate) fn search(rows: &dyn Rows, query: &PullersQuery) -> Result<PullersPage, RowsError> {
    if let Some(digits) = &query.hash_prefix {
        let matching_digests = digests_with_prefix(rows, query.group, digits)?;
        return Ok(PullersPage { matching_digests, ..PullersPage::default() });
    }

    let mut page = PullersPage {
        dropped_at: count(rows, query.group)?.dropped_at,
        lost_gateways: LOST_GATEWAYS.values(rows, ())?,
        restored_at: Some(counters(rows)?.restored_at).filter(|at| *at > Timestamp(0)),
        ..PullersPage::default()
    };

    let related = RelatedManifests::new(rows, query.group)?.wide();
    let named: BTreeSet<Digest> = query.digests.iter().copied().collect();
    let unknown = BTreeSet::from([UNKNOWN_DIGEST]);

    // A runner that only checks a tag gets the digest of the index, and runs the platform. A client with a lock file may
    // get only the platform, and runs the same image as those that got the index.
    let mut with_named = BTreeSet::new();
    let mut indexes_of = HashMap::<Digest, Vec<Digest>>::new();
    let mut parts: BTreeSet<Digest> = query.recalled_too.iter().copied().collect();
    for digest in &named {
        for place in related.places(digest)? {
            with_named.insert(place.repository.clone());
            let indexes = related.indexes(&place, digest)?.into_iter().filter(|index| !named.contains(index));
            indexes_of.entry(*digest).or_default().extend(indexes);
            let platforms = RelatedManifests::nested_platforms(rows, &place, digest)?;
            parts.extend(platforms.into_iter().filter(|platform| !named.contains(platform)));
        }
    }

    let all_others: BTreeSet<&Digest> = indexes_of.values().flatten().chain(&parts).collect();
    let mut cached_others = HashMap::<RepositoryName, BTreeSet<Digest>>::new();
    for digest in all_others {
        for place in related.places(digest)? {
            cached_others.entry(place.repository).or_default().insert(*digest);
        }
    }
    page.is_cut = related.is_cut();

    let mut recalls = HashMap::<_, Vec<_>>::new();
    for decision in DECISIONS.values(rows, ())? {
        if decision.kind == DecisionKind::Recalled {
            recalls.entry(decision.digest).or_default().push(decision);
        }
    }

    let mut room = READ_MAX;
    for group in load_resources::<Group>(rows)?.iter().filter(|group| query.group.is_none_or(|id| id == group.id)) {
        let mut is_in_team = HashMap::new();
        let names = if query.repositories.is_empty() { repositories(rows, group)? } else { query.repositories.clone() };
        for repository in names {
            let mut found = read_repository(rows, group, &repository, &named, &mut room)?;
            let mut others = cached_others.get(&repository).cloned().unwrap_or_default();
            if !found.is_empty() || !others.is_empty() {
                others.extend(&parts);
            }
            for same in found.chunk_by(is_same_manifest) {
                others.extend(indexes_of.get(&same[0].key.digest).into_iter().flatten());
            }
            if !others.is_empty() {
                found.extend(read_repository(rows, group, &repository, &others, &mut room)?);
            }
            // A client that was refused by name may have pulled any digest of the repository from the origin.
            if with_named.contains(&repository) {
                found.extend(read_repository(rows, group, &repository, &unknown, &mut room)?);
            }
            found.retain(|PullerRow { key, counts }| {
                let is_in_period = counts.last_pulled_at.unwrap_or_default() >= query.from
                    && counts.first_pulled_at.unwrap_or_default() < query.to;
                let is_member = |team: &String| {
                    *is_in_team.entry(key.account.clone()).or_insert_with(|| {
                        group.teams.all_of(&key.account).iter().any(|own| own.to_lowercase() == team.to_lowercase())
                    })
                };
                is_in_period && query.team.as_ref().is_none_or(is_member)
            });

            page.recalled.extend(recalled_images(rows, group.id, &recalls, &found)?);
            page.refusals.extend(found.extract_if(.., |row| row.key.is_refusal()));
            page.rows.extend(without_platforms(&related, found)?);
            if room == 0 || page.rows.len() + page.refusals.len() > PULLERS_FOUND_MAX {
                page.rows.truncate(PULLERS_FOUND_MAX);
                page.refusals.truncate(PULLERS_FOUND_MAX - page.rows.len());
                return Ok(PullersPage { is_cut: true, ..page });
            }
        }
    }
    Ok(page)
}

/// The recorded digests whose hash starts with `digits`. It reads one row for each match, however many clients it has.
fn digests_with_prefix(rows: &dyn Rows, only_group: Option<GroupId>, digits: &str) -> Result<Vec<Digest>, RowsError> {
    // Keys consist of whole bytes, so an odd digit is compared after the scan.
    let Some(start) = digits.get(..digits.len() - digits.len() % 2).and_then(decode_hex) else { return Ok(Vec::new()) };

    let mut found = BTreeSet::new();
    for group in load_resources::<Group>(rows)?.iter().filter(|group| only_group.is_none_or(|id| id == group.id)) {
        for repository in repositories(rows, group)? {
            for algorithm in [Algorithm::Sha256, Algorithm::Sha512] {
                // This prefix ends within a part of the key, so the scan can only use it as a cursor.
                let mut prefix = PULLERS.start_of((group.id, &repository));
                algorithm.write(&mut prefix);
                prefix.extend_from_slice(&start);

                let mut after = prefix.clone();
                while let Some(row) = PULLERS.first(rows, (group.id, &repository), Some(&after))?
                    && row.key_bytes().starts_with(&prefix)
                {
                    let digest = row.key()?.digest;
                    after = PULLERS.end_of((group.id, &repository, &digest));
                    found.insert(digest);
                }
            }
        }
    }

    Ok(found.into_iter().filter(|digest| *digest != UNKNOWN_DIGEST && digest.hex().starts_with(digits)).collect())
}

/// Lists one page of the accounts that have pulled digests of a repository.
pub(crate) fn clients(rows: &dyn Rows, query: &ClientsQuery) -> Result<ClientsPage, RowsError> {
    let mut batch = PULLERS.scan(rows, (query.group, &query.repository), query.after.as_deref(), CLIENTS_PAGE)?;

    let mut distinct = BTreeSet::new();
    for row in &batch {
        let key = row.key()?;
        if key.is_refusal() || row.value()?.last_pulled_at.unwrap_or_default() < query.from {
            continue;
        }

        let account = if key.account.starts_with(ANONYMOUS) { ANONYMOUS.to_owned() } else { key.account };
        distinct.insert(ImageClient { upstream: key.upstream, digest: key.digest, tag: key.tag, account });
    }

    Ok(ClientsPage {
        clients: distinct.into_iter().collect(),
        dropped_at: count(rows, Some(query.group))?.dropped_at,
        next: if batch.len() == CLIENTS_PAGE { batch.pop().map(Row::into_cursor) } else { None },
    })
}

/// Whether two rows of one repository are about the same digest from the same upstream.
fn is_same_manifest(left: &PullerRow, right: &PullerRow) -> bool {
    left.key.digest == right.key.digest && left.key.upstream == right.key.upstream
}

/// The digests among `found`, the rows of one repository, that are recalled or list a recalled manifest.
fn recalled_images(
    rows: &dyn Rows,
    group: GroupId,
    recalls: &HashMap<Digest, Vec<DigestDecision>>,
    found: &[PullerRow],
) -> Result<Vec<RecalledImage>, RowsError> {
    let mut recalled = Vec::new();
    if recalls.is_empty() {
        return Ok(recalled);
    }

    for same in found.chunk_by(is_same_manifest) {
        let PullerKey { ref repository, digest, upstream: id, .. } = same[0].key;
        let children = match id {
            Some(id) => CHILDREN.get(rows, (id, repository, &digest))?,
            None => None,
        };

        let digests = children.into_iter().flat_map(|Children(children)| children).chain([digest]);
        let candidates: Vec<_> = digests.filter_map(|digest| recalls.get(&digest)).flatten().collect();
        if candidates.is_empty() {
            continue;
        }

        let source = match id {
            Some(id) => upstream(rows, id)?,
            None => None,
        };
        let name = source.map(|upstream| String::from(upstream.full_name(group, repository))).unwrap_or_default();
        if candidates.iter().any(|recall| recall.recalls_in(group, &name)) {
            recalled.push(RecalledImage { group, digest });
        }
    }
    Ok(recalled)
}

/// The rows of a repository for some digests, or for all if there are none. Each row that is read takes one of `room`.
fn read_repository(
    rows: &dyn Rows,
    group: &Group,
    repository: &RepositoryName,
    digests: &BTreeSet<Digest>,
    room: &mut usize,
) -> Result<Vec<PullerRow>, RowsError> {
    let stored = if digests.is_empty() {
        PULLERS.scan(rows, (group.id, repository), None, *room)?
    } else {
        rows_of_digests(rows, group.id, repository, digests, *room)?
    };
    *room -= stored.len();
    stored.iter().map(|row| Ok(PullerRow { key: row.key()?, counts: row.value()? })).collect()
}

/// At most `limit` rows of a repository for some digests. Each lookup also skips the digests that precede the next
/// stored one, so a small repository costs little however many digests there are, and so does the reverse.
fn rows_of_digests(
    rows: &dyn Rows,
    group: GroupId,
    repository: &RepositoryName,
    digests: &BTreeSet<Digest>,
    limit: usize,
) -> Result<Vec<Row<PullerKey, Counts>>, RowsError> {
    let mut found = Vec::new();
    let mut wanted = digests.first();
    while let Some(digest) = wanted {
        let start = PULLERS.start_of((group, repository, digest));
        let Some(next) = PULLERS.first(rows, (group, repository), Some(&start))? else { break };

        // Digests compare like their stored form.
        let stored = next.key()?.digest;
        if digests.contains(&stored) {
            found.extend(PULLERS.scan(rows, (group, repository, &stored), None, limit - found.len())?);
        }
        wanted = digests.range((Bound::Excluded(stored), Bound::Unbounded)).next();
    }
    Ok(found)
}

/// The repositories for which a group has rows.
fn repositories(rows: &dyn Rows, group: &Group) -> Result<Vec<RepositoryName>, RowsError> {
    let mut repositories = Vec::new();
    let mut after = None;
    while let Some(row) = PULLERS.first(rows, (group.id,), after.as_deref())? {
        let repository = row.key()?.repository;
        after = Some(PULLERS.end_of((group.id, &repository)));
        repositories.push(repository);
    }
    Ok(repositories)
}

/// Leaves out the platforms that an account has got through an index among `found`, the rows of one repository.
fn without_platforms(related: &RelatedManifests<'_>, mut found: Vec<PullerRow>) -> Result<Vec<PullerRow>, RowsError> {
    let mut is_part = Vec::new();
    let pulled = LazyCell::new(|| HashSet::<_>::from_iter(found.iter().map(|row| (&row.key.digest, &row.key.account))));
    for same in found.chunk_by(is_same_manifest) {
        let mut indexes = Vec::new();
        if let PullerKey { ref repository, digest, upstream: Some(upstream), .. } = same[0].key {
            let place = EntryRef { upstream, repository: repository.clone(), reference: Reference::Digest(digest) };
            indexes.extend(related.indexes(&place, &digest)?);
        }
        let has_index = |row: &PullerRow| indexes.iter().any(|index| pulled.contains(&(index, &row.key.account)));
        is_part.extend(same.iter().map(|row| row.key.tag.is_none() && has_index(row)));
    }
    drop(pulled);

    let mut is_part = is_part.into_iter();
    found.retain(|_| is_part.next() == Some(false));
    Ok(found)
}
