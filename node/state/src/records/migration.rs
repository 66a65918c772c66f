//! Converts the records of releases 0.1 and 0.2, one batch with each command.
//!
//! The first command switches all others to the present tables. Each stage can run into rows that those have already
//! written, and leaves them as they are.

use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::pulls::{MigrationStage, RecordMigration};

use super::checks::findings;
use super::pullers::{legacy, pulls};
use super::{scan_coverage, statistics};
use crate::rows::RowsError;
use crate::table::{DIGEST_FACTS, FINDINGS, RECORD_MIGRATION, Row};
use crate::{ApplyError, Context};

/// The scans that one command adds to the index. Each writes a row for each of its findings.
const SCANS_AT_ONCE: usize = 10;
/// The other rows that one command converts. Each writes about five.
const ROWS_AT_ONCE: usize = limits::REMOVAL_STEP / 2;

pub(crate) fn step(context: &mut Context<'_>) -> Result<Outcome, ApplyError> {
    let mut progress = match RECORD_MIGRATION.get(context.rows, ())? {
        Some(progress) => progress,
        None => begin(context)?,
    };

    // A stage that ends hands over to the next at once, so that a new installation needs a single command.
    loop {
        let after = progress.after.as_deref();
        let (cursor, following) = match progress.stage() {
            MigrationStage::Pulls => (move_pulls(context)?, MigrationStage::Findings),
            MigrationStage::Findings => (index_findings(context, after)?, MigrationStage::ScanCoverage),
            MigrationStage::ScanCoverage => (count_images(context, after)?, MigrationStage::Complete),
            MigrationStage::Complete => break,
        };

        progress.after = cursor;
        if progress.after.is_some() {
            break;
        }
        progress.set_stage(following);
    }

    RECORD_MIGRATION.put(context.rows, (), &progress)?;
    Ok(Outcome::RecordsMigrated { is_complete: progress.stage() == MigrationStage::Complete })
}

fn begin(context: &mut Context<'_>) -> Result<RecordMigration, RowsError> {
    let progress = RecordMigration::default();
    RECORD_MIGRATION.put(context.rows, (), &progress)?;
    statistics::count_stored_rows(context)?;
    Ok(progress)
}

/// Like the other stages, returns the key after which it continues, or `None` at its end.
fn move_pulls(context: &mut Context<'_>) -> Result<Option<Vec<u8>>, RowsError> {
    let batch = legacy::first_rows(context.rows, ROWS_AT_ONCE)?;
    for row in &batch {
        pulls::adopt(context, row)?;
    }
    Ok(batch.into_iter().nth(ROWS_AT_ONCE - 1).map(Row::into_cursor))
}

fn index_findings(context: &mut Context<'_>, after: Option<&[u8]>) -> Result<Option<Vec<u8>>, RowsError> {
    let batch = FINDINGS.scan(context.rows, (), after, SCANS_AT_ONCE)?;
    for row in &batch {
        findings::set(context, &row.key()?, Some(&row.value()?))?;
    }
    Ok(batch.into_iter().nth(SCANS_AT_ONCE - 1).map(Row::into_cursor))
}

fn count_images(context: &mut Context<'_>, after: Option<&[u8]>) -> Result<Option<Vec<u8>>, RowsError> {
    let batch = DIGEST_FACTS.scan(context.rows, (), after, ROWS_AT_ONCE)?;
    for key in batch.iter().filter_map(Row::try_key) {
        scan_coverage::update(context, &key)?;
    }
    Ok(batch.into_iter().nth(ROWS_AT_ONCE - 1).map(Row::into_cursor))
}
