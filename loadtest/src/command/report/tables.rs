//! The tables of a report, for the terminal and the page.

use std::fmt;

use super::format::{bytes, millis, number};
use super::results::{Cost, LoadResult, Measurement};

/// A column: its heading, its CSS classes, and the function that formats a cell. The classes `p2` and `p3` hide the
/// column on narrow screens.
type Column<T> = (&'static str, &'static str, fn(&T) -> Option<String>);

const NUMBERS: [Column<Measurement>; 12] = [
    ("Completed", "n p3", |row| Some(number(row.completed as f64))),
    ("Failed", "n", |row| (row.failed > 0).then(|| number(row.failed as f64))),
    ("Old image", "n", |row| (row.outdated > 0).then(|| number(row.outdated as f64))),
    ("Retries", "n p3", |row| (row.retries > 0).then(|| number(row.retries as f64))),
    ("Rate", "n", |row| Some(format!("{}/s", number(row.rate)))),
    ("Concurrency", "n p3", |row| (row.completed > 0).then(|| number(row.concurrency))),
    ("Rate range", "n p3", spread),
    ("Throughput", "n p3", |row| (row.seconds > 0.0).then(|| format!("{}/s", bytes(row.bytes as f64 / row.seconds)))),
    ("Median", "n p2", |row| if row.completed >= 3 { row.latency_ms.map(|latency| millis(latency.p50)) } else { None }),
    ("p99", "n p2", |row| row.latency_ms?.p99.map(millis)),
    ("Slowest", "n", |row| Some(millis(row.latency_ms?.max))),
    ("Hit rate", "n p2", |row| row.hit_percent.map(|percent| format!("{}\u{a0}%", number(percent)))),
];

const UPSTREAM: [Column<Cost>; 3] = [
    ("Data sent", "n", |cost| cost.upstream_bytes.map(|sum| bytes(sum as f64))),
    ("Requests", "n p3", |cost| cost.upstream_requests.map(|sum| number(sum as f64))),
    ("Manifest GETs", "n p3", |cost| cost.upstream_manifest_gets.map(|sum| number(sum as f64))),
];

const COSTS: [Column<Cost>; 5] = [
    ("Server cores", "n p2", |cost| cost.server_processor_seconds.map(|used| number(used / cost.seconds))),
    ("Server CPU per pull", "n", |cost| per_pull(cost, cost.server_processor_seconds?)),
    ("Server memory", "n p2", |cost| cost.server_memory_bytes.map(|peak| bytes(peak as f64))),
    ("Driver cores", "n p2", |cost| Some(number(cost.driver_processor_seconds / cost.seconds))),
    ("Driver CPU per pull", "n p3", |cost| per_pull(cost, cost.driver_processor_seconds)),
];

fn per_pull(cost: &Cost, seconds: f64) -> Option<String> {
    (cost.pulls > 0).then(|| millis(seconds * 1000.0 / cost.pulls as f64))
}

/// Formats the range of the pull rate over the repetitions of a test, such as `90 to 110`. `None` if the test ran only
/// once.
fn spread(row: &Measurement) -> Option<String> {
    let rates = || row.rate_by_round.iter().copied();
    (rates().len() > 1)
        .then(|| format!("{} to {}", number(rates().fold(f64::MAX, f64::min)), number(rates().fold(0.0, f64::max))))
}

pub(super) struct Table {
    pub(super) title: &'static str,
    /// The column headings, each with its CSS classes.
    pub(super) heads: Vec<(&'static str, &'static str)>,
    pub(super) rows: Vec<Row>,
}

pub(super) struct Row {
    pub(super) load: String,
    /// The name of the server. Empty if the test has only one server.
    pub(super) server: String,
    pub(super) cells: Vec<String>,
}

/// Builds the tables of the report. Columns and tables without any value are left out.
pub(super) fn all(loads: &[LoadResult]) -> Vec<Table> {
    let (mut numbers, mut costs, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    for (index, result) in loads.iter().enumerate() {
        let stage = loads[index + 1..].iter().take_while(|next| next.load.beside);
        let stage = stage.fold(result.load.name.clone(), |names, next| format!("{names} + {}", next.load.name));
        for row in &result.servers {
            let (name, server) = (&result.load.name, if result.servers.len() > 1 { row.server.as_str() } else { "" });
            numbers.push((name.clone(), server, row));
            costs.extend(row.cost.iter().map(|cost| (stage.clone(), server, cost)));
            failures
                .extend(row.failures.iter().map(|(reason, count)| (name.clone(), server, (reason.clone(), *count))));
        }
    }

    let failures: Vec<_> = failures.iter().map(|(name, server, failure)| (name.clone(), *server, failure)).collect();
    let reasons: [Column<(String, u64)>; 2] = [
        ("Count", "n", |(_, count)| Some(number(*count as f64))),
        ("Reason", "reason", |(reason, _)| Some(reason.replace(char::is_control, " "))),
    ];

    let tables = [
        table("Results", &NUMBERS, &numbers),
        table("Failures", &reasons, &failures),
        table("Upstream traffic", &UPSTREAM, &costs),
        table("Resource usage", &COSTS, &costs),
    ];
    tables.into_iter().filter(|table| !table.heads.is_empty()).collect()
}

fn table<T>(title: &'static str, columns: &[Column<T>], rows: &[(String, &str, &T)]) -> Table {
    let columns: Vec<_> =
        columns.iter().filter(|(.., cell)| rows.iter().any(|(.., row)| cell(row).is_some())).collect();
    let rows = rows.iter().map(|(load, server, row)| Row {
        load: load.clone(),
        server: (*server).to_owned(),
        cells: columns.iter().map(|(.., cell)| cell(row).unwrap_or_else(|| "–".to_owned())).collect(),
    });
    Table { title, heads: columns.iter().map(|(head, class, _)| (*head, *class)).collect(), rows: rows.collect() }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines =
            vec![[self.title, ""].into_iter().chain(self.heads.iter().map(|(head, _)| *head)).collect::<Vec<_>>()];
        lines.extend(
            self.rows
                .iter()
                .map(|row| [&row.load, &row.server].into_iter().chain(&row.cells).map(String::as_str).collect()),
        );

        for line in &lines {
            let cells = line.iter().enumerate().map(|(column, cell)| {
                let width = lines.iter().map(|line| line[column].chars().count()).max().unwrap_or_default();
                if column >= 2 && self.heads[column - 2].1.starts_with('n') {
                    format!("{cell:>width$}")
                } else {
                    format!("{cell:width$}")
                }
            });
            writeln!(f, "{}", cells.filter(|cell| !cell.is_empty()).collect::<Vec<_>>().join("  ").trim_end())?;
        }
        Ok(())
    }
}
