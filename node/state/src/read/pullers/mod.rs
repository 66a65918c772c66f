//! Finds which account has got which digest, one page at a time.
//!
//! Each kind of search decides which ranges of the table of pulls it needs, and a [`PageReader`] reads them in the order of
//! their keys. Indexes lead to those ranges, so the cost of a search follows its answer.

mod clients;
mod finding;
mod page;
mod selection;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::ControlFlow;

use roadstead_proto::configuration::decision::{DecisionKind, DigestDecision};
use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::image::digest::{Algorithm, Digest, decode_hex};
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::metadata::row::Children;
use roadstead_proto::records::statistics::{
    PullerKey, PullerRow, PullersPage, PullersQuery, RecalledImage, UNKNOWN_DIGEST,
};

pub(crate) use self::clients::clients;
use self::finding::FindingSearch;
use self::page::{Flow, PageReader};
use self::selection::Selection;
use super::related_manifests::RelatedManifests;
use super::single::{is_migrated, upstream};
use crate::records::bound;
use crate::records::pullers::legacy;
use crate::resource_tables::load_resources;
use crate::rows::{Rows, RowsError};
use crate::table::{AsKey as _, CHILDREN, DECISIONS, PULLED_DIGESTS, PULLED_TAGS, PULLS};

/// How many digests of a tag are held in memory at a time.
const TAG_DIGESTS_PAGE: usize = 200;

pub(crate) fn search(rows: &dyn Rows, query: &PullersQuery) -> Result<PullersPage, RowsError> {
    let mut page = PullersPage {
        dropped_at: bound::count(rows, query.group)?.dropped_at,
        is_migrating: !legacy::first_rows(rows, 1)?.is_empty(),
        ..PullersPage::default()
    };
    if let Some(digits) = &query.hash_prefix {
        page.matching_digests = digests_with_prefix(rows, query.group, digits)?;
        return Ok(page);
    }

    let mut groups = load_resources::<Group>(rows)?;
    groups.retain(|group| query.group.is_none_or(|id| id == group.id));
    let related = RelatedManifests::new(rows, query.group)?.wide();
    let mut reader = PageReader::new(rows, query, &groups);

    if let Some(id) = &query.finding {
        let mut search = FindingSearch::new(rows, &groups, &related, id);
        page.next = search.read(&mut reader, query)?;
        page.scans = Some(search.totals(query.now)?);
        page.is_migrating = !is_migrated(rows)?;
    } else {
        reader.continue_after(query.after.clone().unwrap_or_default());
        let flow = if query.digests.is_empty() {
            read_names(rows, &mut reader, &groups, query)?
        } else {
            Selection::new(rows, &related, query.group, &query.digests, &query.recalled_too)?.read(&mut reader)?
        };
        page.next = flow.break_value();
    }

    page.is_cut = related.is_cut() || (query.limit.is_none() && page.next.is_some());
    page.rows = reader.into_found();
    page.recalled = recalled_images(rows, &page.rows)?;
    page.refusals = page.rows.extract_if(.., |row| row.key.is_refusal()).collect();
    Ok(page)
}

/// Reads whole groups, or some repositories, or one tag of those.
fn read_names(
    rows: &dyn Rows,
    reader: &mut PageReader<'_>,
    groups: &[Group],
    query: &PullersQuery,
) -> Result<Flow, RowsError> {
    let repositories = BTreeSet::from_iter(&query.repositories);
    for group in groups {
        if repositories.is_empty()
            && let full @ ControlFlow::Break(_) = reader.read(&PULLS.start_of((group.id,)), None)?
        {
            return Ok(full);
        }

        for &repository in &repositories {
            let flow = match &query.tag {
                Some(tag) => read_tag(rows, reader, group.id, repository, tag)?,
                None => reader.read(&PULLS.start_of((group.id, repository)), None)?,
            };
            if flow.is_break() {
                return Ok(flow);
            }
        }
    }
    Ok(ControlFlow::Continue(()))
}

fn read_tag(
    rows: &dyn Rows,
    reader: &mut PageReader<'_>,
    group: GroupId,
    repository: &RepositoryName,
    tag: &Tag,
) -> Result<Flow, RowsError> {
    for row in PULLED_TAGS.rows_under(rows, (group, repository, tag), TAG_DIGESTS_PAGE) {
        let (.., digest) = row?.key()?;
        for overflow_tag in [None, Some(tag.clone())] {
            let flow = reader.read(&PULLS.start_of((group, repository, digest, overflow_tag)), None)?;
            if flow.is_break() {
                return Ok(flow);
            }
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// The recorded digests whose hash starts with `digits`.
fn digests_with_prefix(rows: &dyn Rows, only_group: Option<GroupId>, digits: &str) -> Result<Vec<Digest>, RowsError> {
    // Keys consist of whole bytes, so an odd digit is compared after the scan.
    let Some(start) = digits.get(..digits.len() - digits.len() % 2).and_then(decode_hex) else { return Ok(Vec::new()) };

    let mut found = BTreeSet::new();
    for algorithm in [Algorithm::Sha256, Algorithm::Sha512] {
        let mut prefix = Vec::new();
        algorithm.write(&mut prefix);
        prefix.extend_from_slice(&start);

        for row in PULLED_DIGESTS.rows(rows.scan(PULLED_DIGESTS.id(), &prefix, None, usize::MAX)?) {
            let (digest, _, group, _) = row.key()?;
            if only_group.is_none_or(|id| id == group) {
                found.insert(digest);
            }
        }
    }
    Ok(found.into_iter().filter(|digest| *digest != UNKNOWN_DIGEST && digest.hex().starts_with(digits)).collect())
}

/// The digests among `found` that are recalled or list a recalled manifest.
fn recalled_images(rows: &dyn Rows, found: &[PullerRow]) -> Result<Vec<RecalledImage>, RowsError> {
    let mut recalls = HashMap::<Digest, Vec<DigestDecision>>::new();
    for decision in DECISIONS.values(rows, ())? {
        if decision.kind == DecisionKind::Recalled {
            recalls.entry(decision.digest).or_default().push(decision);
        }
    }

    let mut recalled = Vec::new();
    if recalls.is_empty() {
        return Ok(recalled);
    }

    let mut examined = HashSet::new();
    for row in found {
        let PullerKey { group, ref repository, digest, upstream: id, .. } = row.key;
        if !examined.insert((group, repository, digest, id)) {
            continue;
        }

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
