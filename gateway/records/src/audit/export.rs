//! Encodes the events of an export, as CSV or as lines of JSON.

use roadstead_api::{AuditEvent, EventKind, ExportFormat, csv};

const COLUMNS: &str = "time,who,what,details,result,digests,request_id,verified,client,kind,count,group_id,image\r\n";

/// What precedes the first event.
pub fn head(format: ExportFormat) -> &'static str {
    match format {
        ExportFormat::Csv => COLUMNS,
        ExportFormat::JsonLines => "",
    }
}

/// One line for each event.
pub fn lines(format: ExportFormat, events: &[AuditEvent]) -> Vec<u8> {
    let mut lines = Vec::new();
    for event in events {
        match format {
            ExportFormat::Csv => lines.extend_from_slice(csv_line(event).as_bytes()),
            ExportFormat::JsonLines => {
                // Writing text and numbers into memory cannot fail.
                let _ = serde_json::to_writer(&mut lines, event);
                lines.push(b'\n');
            }
        }
    }
    lines
}

fn csv_line(event: &AuditEvent) -> String {
    let first = event.first();
    let mut digests: Vec<&str> = event.pulls().filter_map(|pull| pull.digest.as_deref()).collect();
    digests.dedup();

    let mut details = event.details();
    if event.kind == EventKind::Gap && first.gateway != "-" {
        details.push(format!("at gateway {}", first.gateway));
    }

    csv::line(&[
        &event.at,
        &csv::name(&event.who()),
        &event.what(),
        &details.join("; "),
        &event.result(),
        &digests.join(" "),
        &csv::name(&first.request_id),
        &!event.is_unverified(),
        &event.client.as_deref().unwrap_or_default(),
        &event.kind,
        &event.count,
        &first.group_id.map(|id| id.to_string()).unwrap_or_default(),
        &csv::name(first.pull().map_or("", |pull| pull.shown_name())),
    ])
}
