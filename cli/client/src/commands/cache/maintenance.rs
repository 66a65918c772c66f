//! `roadstead cache gc` deletes stored objects that nothing refers to. `roadstead cache scrub` reads all stored objects
//! to find damaged ones.

use anyhow::{bail, ensure};
use roadstead_api::{Garbage, GarbageFields, Scrub, v1};
use roadstead_cli_common::api::Api;
use serde_json::json;

use crate::error::{ClientError, Result};
use crate::output::{CommandOutput, ProgressLine, cell, size};

pub(crate) async fn collect_garbage(api: &Api, is_dry_run: bool) -> Result {
    let mut last = Garbage::default();
    let progress = ProgressLine::new();
    let fields = GarbageFields { dry_run: Some(is_dry_run) };
    let lines = api.lines("collect garbage", v1::COLLECT_GARBAGE.fields(&fields), |line: Garbage| {
        progress.show(0, 0, format!("{} objects compared", line.listed_objects));
        last = line;
    });
    lines.await?;
    progress.end();
    ensure_finished("the garbage collection", last.is_complete, last.error.as_deref())?;

    let (objects, bytes) = (last.unknown_objects, size(last.unknown_bytes));
    let mut text = if is_dry_run {
        format!("Would delete {objects} unreferenced objects ({bytes}). Nothing was deleted.\n")
    } else {
        format!("Deleted {objects} unreferenced objects ({bytes}).\n")
    };
    if !is_dry_run && last.reclaimable_bytes > 0 {
        text += &format!(
            "{} will be deleted once clients finish reading them. If they remain, check the server's log.\n",
            size(last.reclaimable_bytes)
        );
    }
    if last.young_bytes > 0 {
        let young = size(last.young_bytes);
        text.push_str(&format!(
            "Kept {young} that are unreferenced but less than an hour old, because they may belong to running \
             downloads.\n"
        ));
    }
    Ok(CommandOutput::new(text, json!(last)))
}

/// Checks how the progress stream of a long operation ended. If the stream ends early and without an error, the server
/// has stopped.
fn ensure_finished(work: &'static str, is_complete: bool, error: Option<&str>) -> Result<()> {
    match error {
        Some(error) => bail!(ClientError::Interrupted(work, cell(error))),
        None if !is_complete => bail!(ClientError::Interrupted(work, "the server has stopped".to_owned())),
        None => Ok(()),
    }
}

pub(crate) async fn scrub(api: &Api, say: impl Fn(CommandOutput)) -> Result<()> {
    let mut last = Scrub::default();
    let mut damaged = Vec::new();
    let progress = ProgressLine::new();
    let lines = api.lines("verify the stored objects", v1::SCRUB, |line: Scrub| {
        progress.show(line.verified_bytes, line.total_bytes, format!("{} damaged", line.damaged_objects));
        damaged.extend(line.damaged.clone());
        last = line;
    });
    lines.await?;
    progress.end();
    ensure_finished("the verification", last.is_complete, last.error.as_deref())?;

    let mut text = String::new();
    for object in &damaged {
        let image = object.image.as_deref().map(|image| format!(" of {}", cell(image))).unwrap_or_default();
        let result = if object.is_repaired { "fetched again" } else { "not fetched again; the next pull will retry" };
        text.push_str(&format!("{}{image} was missing or damaged: {result}\n", cell(&object.digest)));
    }

    let objects = last.verified_objects;
    let bytes = size(last.verified_bytes);
    let found = last.damaged_objects;
    let repaired = last.repaired_objects;
    text.push_str(&format!("Verified {objects} objects ({bytes}): {found} were damaged, {repaired} repaired.\n"));
    say(CommandOutput::new(text, json!({ "result": last, "damaged": damaged })));

    ensure!(
        found == repaired,
        "{} damaged objects could not be fetched again, because their upstream is unavailable or close to its rate \
         limit; the next pull will retry",
        found - repaired
    );
    Ok(())
}
