//! Stores the findings of scans, with an index that leads from a finding to the scans that have it.
//!
//! A scan has hundreds of findings, so an index row for each would take many times the space of the scans themselves.
//! Instead, each scan has a number, and one row lists all scans in a block of numbers that share a finding. That takes
//! about two bytes for each finding of each scan.

use std::collections::BTreeSet;

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::records::checks::{CheckKey, Findings, ScanNumber};

use crate::rows::{InvalidKey, Rows, RowsError};
use crate::table::{Empty, FINDING_INDEX, FINDINGS, LAST_SCAN_NUMBERS, NUMBERED_SCANS, SCAN_NUMBERS, Unterminated};
use crate::{Context, read};

/// The scan numbers in one block.
const BLOCK: u64 = 2048;
/// The index lists the scans whose least severe findings were dropped under this term. No ID is in lower case there.
pub(crate) const TRUNCATED: &str = "truncated";

/// The form that the ID of a finding has in the index.
pub(crate) fn term(id: &str) -> String {
    id.to_ascii_uppercase()
}

fn terms(findings: &Findings) -> BTreeSet<String> {
    let ids = findings.findings.iter().map(|finding| term(&finding.id));
    ids.chain(findings.is_truncated.then(|| TRUNCATED.to_owned())).collect()
}

/// Replaces the findings of a run, or removes them.
pub(crate) fn set(context: &mut Context<'_>, key: &CheckKey, findings: Option<&Findings>) -> Result<(), RowsError> {
    if read::has_begun_migration(context.rows)? {
        update_index(context, key, findings)?;
    }

    match findings {
        Some(findings) => FINDINGS.put(context.rows, key, findings),
        None => FINDINGS.delete(context.rows, key),
    }
}

/// Findings without a number are those of an earlier release, which the index does not have yet.
fn update_index(context: &mut Context<'_>, key: &CheckKey, findings: Option<&Findings>) -> Result<(), RowsError> {
    let CheckKey { group, digest, ref name, ref check } = *key;
    let (number, before) = match SCAN_NUMBERS.get(context.rows, (digest, group, name, check))? {
        Some(ScanNumber { number }) => (number, terms(&FINDINGS.get(context.rows, key)?.unwrap_or_default())),
        None if findings.is_some() => (assign_number(context, key)?, BTreeSet::new()),
        None => return Ok(()),
    };

    let after = findings.map(terms).unwrap_or_default();
    for term in before.symmetric_difference(&after) {
        toggle(context, group, number, term)?;
    }

    if findings.is_none() {
        SCAN_NUMBERS.delete(context.rows, (digest, group, name, check))?;
        NUMBERED_SCANS.delete(context.rows, (group, number, digest))?;
        if next_block(context.rows, group, 0)?.is_none() {
            LAST_SCAN_NUMBERS.delete(context.rows, group)?;
        }
    }
    Ok(())
}

fn assign_number(context: &mut Context<'_>, key: &CheckKey) -> Result<u64, RowsError> {
    let CheckKey { group, digest, ref name, ref check } = *key;
    let number = LAST_SCAN_NUMBERS.get(context.rows, group)?.unwrap_or_default().number + 1;

    LAST_SCAN_NUMBERS.put(context.rows, group, &ScanNumber { number })?;
    SCAN_NUMBERS.put(context.rows, (digest, group, name, check), &ScanNumber { number })?;
    NUMBERED_SCANS.put(context.rows, (group, number, digest), &Empty)?;
    Ok(number)
}

/// Adds a scan to those that have a term, or removes it if it is among them.
fn toggle(context: &mut Context<'_>, group: GroupId, number: u64, term: &str) -> Result<(), RowsError> {
    let key = (group, number / BLOCK, Unterminated(term));
    let offset = (number % BLOCK) as u32;

    let mut scans = FINDING_INDEX.get(context.rows, key)?.unwrap_or_default();
    match scans.offsets.binary_search(&offset) {
        Ok(position) => _ = scans.offsets.remove(position),
        Err(position) => scans.offsets.insert(position, offset),
    }

    if scans.offsets.is_empty() {
        return FINDING_INDEX.delete(context.rows, key);
    }
    FINDING_INDEX.put(context.rows, key, &scans)
}

pub(crate) fn block_of(number: u64) -> u64 {
    number / BLOCK
}

/// The first block from `block` on in which a group has a scan.
pub(crate) fn next_block(rows: &dyn Rows, group: GroupId, block: u64) -> Result<Option<u64>, RowsError> {
    let start = NUMBERED_SCANS.start_of((group, block.saturating_mul(BLOCK)));
    let Some(row) = NUMBERED_SCANS.first(rows, (group,), Some(&start))? else { return Ok(None) };
    let (_, number, _) = row.key()?;
    Ok(Some(block_of(number)))
}

/// The numbers of the scans in one block that have a [`term`]. Some scanners append the package to the ID, as in
/// `CVE-2027-1234-zlib`, and those count too.
pub(crate) fn scans_with(rows: &dyn Rows, group: GroupId, block: u64, term: &str) -> Result<BTreeSet<u64>, RowsError> {
    let mut lists = FINDING_INDEX.values(rows, (group, block, Unterminated(format!("{term}-"))))?;
    lists.extend(FINDING_INDEX.get(rows, (group, block, Unterminated(term)))?);

    let offsets = lists.into_iter().flat_map(|scans| scans.offsets);
    Ok(offsets.map(|offset| block * BLOCK + u64::from(offset)).collect())
}

/// The digest that a scan has examined.
pub(crate) fn scanned_digest(rows: &dyn Rows, group: GroupId, number: u64) -> Result<Digest, RowsError> {
    let row = NUMBERED_SCANS.first(rows, (group, number), None)?.ok_or(InvalidKey(FINDING_INDEX.id()))?;
    let (.., digest) = row.key()?;
    Ok(digest)
}
