//! Shows the machines behind a shared token.

use roadstead_api::{Machine, Machines};

use crate::output::{Column, cell, rows, time};

const COLUMNS: [Column<Machine>; 3] = [
    ("ADDRESS", |machine| cell(&machine.address)),
    ("TOKEN", |machine| cell(&machine.principal)),
    ("LAST (UTC)", |machine| time(&machine.last_at)),
];

/// The paragraphs that follow a report. Empty if there are no machines, and none can be missing.
pub(crate) fn text(heading: &str, machines: &Machines) -> String {
    let mut text = String::new();
    if !machines.found.is_empty() {
        text += &format!("\n{heading}\n\n{}", rows(&COLUMNS, &machines.found));
    }
    if !machines.missing.is_empty() {
        text += &format!("\n{}", gaps(machines));
    }
    text
}

/// One line for each reason why machines may be missing.
pub(crate) fn gaps(machines: &Machines) -> String {
    machines.missing.iter().map(|reason| format!("Machines may be missing. {}\n", cell(reason))).collect()
}
