//! The page that reports a garbage collection or a scrub (a check of all stored objects) while it runs.
//!
//! The API continues the work only while its response is being read. The page is therefore streamed, one progress
//! report after the other, and the style sheet shows only the last report. This needs no script, keeps proxies from
//! timing out, and stops the work when the visitor leaves.

use std::time::Duration;

use askama::Template;
use futures::stream;
use roadstead_api::{DamagedObject, Garbage, GarbageFields, Scrub, v1};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::frame::MAINTENANCE;
use crate::components::{Badge, Bar, ImageName, Sign, State};
use crate::error::Result;
use crate::format::{self, bytes, counted};
use crate::progress::{self, Lines};
use crate::visit::Visit;

const DAMAGED_SHOWN_MAX: usize = 50;
/// The pause between two progress reports grows from this minimum to `PAUSE_MAX`. That keeps the streamed page small,
/// even if the work takes hours.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

#[derive(Template)]
#[template(ext = "html", source = r#"<div class="reports">{{ first }}<!--progress--></div>"#)]
struct ReportsPage {
    first: Report,
}

#[derive(Template)]
#[template(path = "settings/report.html")]
struct Report {
    /// The name of the job. [`follow`] sets it.
    title: &'static str,
    badge: Badge,
    summary: String,
    detail: String,
    has_ended: bool,
    progress: Option<Bar>,
    damaged: Vec<DamagedObject>,
}

html_safe!(Report);

impl Report {
    fn running(summary: impl ToString) -> Self {
        let detail = "If you leave this page, the job stops. You can safely start it again later.";
        Self { badge: Badge::new(Sign::Waiting, "Running"), has_ended: false, ..Self::ended(summary, detail) }
    }

    fn ended(summary: impl ToString, detail: impl ToString) -> Self {
        Self {
            title: "",
            badge: Badge::new(Sign::Well, "Finished"),
            summary: summary.to_string(),
            detail: detail.to_string(),
            has_ended: true,
            progress: None,
            damaged: Vec::new(),
        }
    }

    fn interrupted(cause: &str) -> Self {
        let detail = format!("{} You can start it again.", format::sentence(cause));
        Self { badge: Badge::new(Sign::Warn, "Interrupted"), ..Self::ended("The job did not finish.", detail) }
    }
}

pub async fn collect_garbage(visit: Visit) -> Result {
    let is_dry_run = visit.form.has("dry_run");
    let lines = visit.api.lines(v1::COLLECT_GARBAGE.fields(&GarbageFields { dry_run: Some(is_dry_run) })).await?;
    follow(&visit, "Garbage collection", lines, move |line: Garbage| garbage_report(&line, is_dry_run)).await
}

fn garbage_report(garbage: &Garbage, is_dry_run: bool) -> Report {
    if let Some(error) = &garbage.error {
        return Report::interrupted(error);
    }

    let compared = format!("Compared {} with the metadata", counted(garbage.listed_objects, "stored object"));
    if !garbage.is_complete {
        return Report::running(format!("{compared} so far."));
    }

    let found = format!("{} in {}", bytes(garbage.unknown_bytes), counted(garbage.unknown_objects, "object"));
    let text = match garbage.unknown_objects {
        0 => "No garbage was found.".to_owned(),
        _ if is_dry_run => format!("{found} can be deleted. Nothing has been deleted yet."),
        _ => format!("Deleted {found}."),
    };

    let mut detail = Vec::new();
    if garbage.listed_objects > 0 {
        detail.push(format!("{compared}."));
    }
    if garbage.young_bytes > 0 {
        let young = bytes(garbage.young_bytes);
        detail.push(format!("Kept {young} from the last hour, which may belong to downloads in progress."));
    }
    if garbage.reclaimable_bytes > 0 {
        detail.push(format!(
            "Another {} will be deleted once no client is reading it.",
            bytes(garbage.reclaimable_bytes)
        ));
    }

    Report::ended(text, detail.join(" "))
}

pub async fn scrub(visit: Visit) -> Result {
    let lines = visit.api.lines(v1::SCRUB).await?;
    let mut damaged = Vec::new();
    follow(&visit, "Scrub", lines, move |line: Scrub| {
        if damaged.len() < DAMAGED_SHOWN_MAX {
            damaged.extend(line.damaged.clone());
        }
        let report = scrub_report(&line);
        if report.has_ended { Report { damaged: damaged.clone(), ..report } } else { report }
    })
    .await
}

fn scrub_report(scrub: &Scrub) -> Report {
    let verified =
        format!("Verified {} in {}.", bytes(scrub.verified_bytes), counted(scrub.verified_objects, "object"));
    let left = scrub.damaged_objects.saturating_sub(scrub.repaired_objects);
    let damaged = counted(scrub.damaged_objects, "missing or damaged object");

    if let Some(error) = &scrub.error {
        return Report::interrupted(error);
    }
    if !scrub.is_complete {
        let text = format!("Verified {} of {} so far.", bytes(scrub.verified_bytes), bytes(scrub.total_bytes));
        let progress = Bar::of_total(scrub.total_bytes, &[(scrub.verified_bytes, "f-accent")]);
        return Report { progress: Some(progress), ..Report::running(text) };
    }

    if left > 0 {
        let report = Report::ended(
            format!("Found {damaged}, and could not repair {}.", format::count(left)),
            format!("{verified} Objects that were not repaired are downloaded again when they are next pulled."),
        );
        Report { badge: Badge::new(Sign::Warn, "Damage found"), ..report }
    } else if scrub.damaged_objects > 0 {
        Report::ended(format!("Found and repaired {damaged}."), verified)
    } else if scrub.verified_objects == 0 {
        Report::ended("The store is empty.", "There is nothing to verify.")
    } else {
        Report::ended("No damaged objects were found.", verified)
    }
}

/// Streams the page, and appends progress reports to it while the API sends `lines`.
async fn follow<T: DeserializeOwned + Send + 'static>(
    visit: &Visit,
    title: &'static str,
    lines: Lines<T>,
    describe: impl FnMut(T) -> Report + Send + 'static,
) -> Result {
    let first = Report { title, ..Report::running("The job has started.") };
    let page = MAINTENANCE.frame(visit).await.page(&ReportsPage { first })?;
    let work = Work { lines, started: Instant::now(), result: None };
    let reports = stream::unfold(Some((work, describe)), move |state| async move {
        let (mut work, mut describe) = state?;
        let report = Report { title, ..work.next_report(&mut describe).await };
        Some((report.to_string(), (!report.has_ended).then_some((work, describe))))
    });
    progress::growing(page, reports).await
}

struct Work<T> {
    lines: Lines<T>,
    started: Instant,
    result: Option<Report>,
}

impl<T: DeserializeOwned> Work<T> {
    /// Reads the API's progress lines until the page is due for an update, or until the stream ends. A line that looks
    /// final is returned only once the stream has ended, because a scrub reports an error and then continues.
    async fn next_report(&mut self, describe: &mut impl FnMut(T) -> Report) -> Report {
        let due = Instant::now() + (self.started.elapsed() / 20).clamp(PAUSE_MIN, PAUSE_MAX);
        while let Ok(Some(line)) = self.lines.next().await {
            let report = describe(line);
            let is_due = Instant::now() >= due;
            if report.has_ended {
                self.result = Some(report);
                if is_due {
                    return Report::running("The job is still running.");
                }
            } else if is_due {
                return report;
            }
        }

        self.result
            .take()
            .unwrap_or_else(|| Report::interrupted("the gateway is stopping, or you no longer have the admin role"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_garbage_collection_says_whether_it_has_deleted() {
        let found = Garbage {
            listed_objects: 9,
            unknown_objects: 2,
            unknown_bytes: 500,
            is_complete: true,
            ..Garbage::default()
        };

        for (garbage, is_dry_run, expected) in [
            (
                Garbage { is_complete: false, ..found.clone() },
                false,
                "Compared 9 stored objects with the metadata so far.",
            ),
            (Garbage { unknown_objects: 0, ..found.clone() }, false, "No garbage was found."),
            (Garbage { error: Some("timeout".to_owned()), ..Garbage::default() }, false, "The job did not finish."),
            (found.clone(), true, "500 B in 2 objects can be deleted. Nothing has been deleted yet."),
            (found.clone(), false, "Deleted 500 B in 2 objects."),
        ] {
            assert_eq!(garbage_report(&garbage, is_dry_run).summary.replace('\u{a0}', " "), expected);
        }
    }

    #[test]
    fn a_scrub_says_what_is_still_damaged() {
        for (damaged_objects, repaired_objects, expected) in [
            (0, 0, "No damaged objects were found."),
            (1, 1, "Found and repaired 1 missing or damaged object."),
            (3, 1, "Found 3 missing or damaged objects, and could not repair 2."),
        ] {
            let scrub =
                Scrub { verified_objects: 9, damaged_objects, repaired_objects, is_complete: true, ..Scrub::default() };
            assert_eq!(scrub_report(&scrub).summary, expected);
        }
    }
}
