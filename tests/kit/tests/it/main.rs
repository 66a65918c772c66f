//! Checks the documentation without running a program: its links, its table of contents, and its time limits.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

use std::fs;
use std::path::{Path, PathBuf};

use roadstead_testkit::documentation::{GENERATED, Text, is_printed};
use roadstead_testkit::{files, repository};

/// The folders with sources. Others, such as `target`, may be large.
const FOLDERS: [&str; 12] =
    [".ci", ".github", "cli", "clients", "deploy", "docs", "gateway", "loadtest", "node", "proto", "storage", "tests"];

/// The text files of the repository, by their paths in it.
fn sources() -> Vec<(String, String)> {
    let root = repository("");
    let at_top = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"].map(repository);
    let paths = FOLDERS.iter().flat_map(|folder| files(&root.join(folder))).chain(at_top);
    let named = paths.map(|path| (path.strip_prefix(&root).unwrap().display().to_string(), path));
    // Tools download into hidden folders, such as `.terraform`.
    let own = named.filter(|(name, _)| !name.contains("/."));
    own.filter_map(|(name, path)| Some((name, fs::read_to_string(path).ok()?))).collect()
}

fn pages() -> impl Iterator<Item = (String, String)> {
    sources().into_iter().filter(|(name, _)| name.ends_with(".md"))
}

/// The pages for users and operators that are written by hand.
fn manual() -> impl Iterator<Item = (String, String)> {
    pages().filter(|(name, text)| {
        name.starts_with("docs/") && !name.starts_with("docs/developers/") && !text.starts_with(GENERATED)
    })
}

/// The lines outside of code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").step_by(2).flat_map(str::lines)
}

/// The targets of the links in a page, without their titles.
fn links(page: &str) -> impl Iterator<Item = &str> {
    let links = prose(page).flat_map(|line| line.split("](").skip(1)).filter_map(|rest| Some(rest.split_once(')')?.0));
    links.filter_map(|link| link.split(" \"").next())
}

/// The anchor that GitHub and mdBook give to a heading.
fn anchor(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
}

/// Whether the target of a link in this page exists, with its anchor.
fn resolves(page: &Path, link: &str) -> bool {
    let (path, wanted) = link.split_once('#').unwrap_or((link, ""));
    let target: PathBuf = if path.is_empty() { page.into() } else { page.with_file_name(path) };
    let has_anchor = |text: String| prose(&text).any(|line| line.starts_with('#') && anchor(line) == wanted);
    if wanted.is_empty() { target.exists() } else { fs::read_to_string(target).is_ok_and(has_anchor) }
}

#[test]
fn every_link_leads_to_a_file_and_its_heading() {
    let mut broken = Vec::new();
    for (name, text) in pages() {
        let dead = links(&text).filter(|link| !link.contains("://") && !resolves(&repository(&name), link));
        broken.extend(dead.map(|link| format!("{name}: {link}")));
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn every_page_that_a_source_file_names_exists() {
    let mut broken = Vec::new();
    for (name, text) in sources() {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/.#-_".contains(c));
        let paths = words.map(|word| word.rsplit("../").next().unwrap().trim_end_matches('.'));
        let named = paths.filter(|path| path.starts_with("docs/") && path.contains(".md"));
        let dead = named.filter(|path| !resolves(&repository("README.md"), path));
        broken.extend(dead.map(|path| format!("{name}: {path}")));
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_table_of_contents_lists_every_page_once() {
    let summary = fs::read_to_string(repository("docs/SUMMARY.md")).unwrap();
    for (name, _) in pages() {
        if let Some(page) = name.strip_prefix("docs/").filter(|page| *page != "SUMMARY.md") {
            assert_eq!(links(&summary).filter(|link| *link == page).count(), 1, "{page} in SUMMARY.md");
        }
    }
}

#[test]
fn shown_output_may_omit_parts_of_a_line_but_not_change_them() {
    let printed = "NAME    DIGEST       STATUS\npython  sha256:1234  served\n";

    assert!(is_printed("NAME DIGEST STATUS", printed));
    assert!(is_printed("python  sha256:…  served", printed));
    assert!(!is_printed("python  sha256:…  recalled", printed));
    assert!(!is_printed("served … python", printed));
    assert!(!is_printed("NAME … served", printed));
}

/// The milliseconds of a product and its unit: `7 * 24` and `hours` in the code, or `7` and `days` on a page.
fn milliseconds(product: &str, unit: &str) -> u64 {
    let factor: u64 = match unit {
        "ms" | "millis" => 1,
        "s" | "secs" => 1000,
        "min" | "mins" => 60_000,
        "h" | "hours" => 3_600_000,
        "days" => 86_400_000,
        _ => panic!("{product} has the unknown unit {unit}"),
    };
    factor * product.split('*').map(|number| number.trim().replace('_', "").parse::<u64>().unwrap()).product::<u64>()
}

#[test]
fn the_time_limits_have_the_values_of_their_constants() {
    let is_program = |name: &str| name.ends_with(".rs") && !name.contains("tests") && !name.starts_with("loadtest/");
    let program: String = sources().into_iter().filter(|(name, _)| is_program(name)).map(|(_, text)| text).collect();
    let durations: Vec<&str> = program.lines().filter(|line| line.contains(": Duration = Duration::from_")).collect();
    let page = fs::read_to_string(repository("docs/reference/limits.md")).unwrap();
    let (_, time_limits) = page.split_once("\n## Time limits\n").unwrap();
    for row in time_limits.lines().filter(|line| line.starts_with("| ") && !line.starts_with("| Time limit |")) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let name = cells.last().unwrap().trim_matches('`');
        let start = format!("const {name}: Duration = Duration::from_");
        let definitions: Vec<&str> = durations.iter().filter_map(|line| Some(line.split_once(&start)?.1)).collect();
        assert_eq!(definitions.len(), 1, "{name} needs exactly one definition with a literal value");
        let (unit, product) = definitions[0].trim_end_matches(");").split_once('(').unwrap();
        let (number, documented_unit) = cells[1].split_once(' ').unwrap();
        assert_eq!(milliseconds(number, documented_unit), milliseconds(product, unit), "{row}");
    }
}

/// Tests take either the marked blocks of a page, or all of them. So an unmarked block beside a marked one is forgotten.
#[test]
fn commands_are_on_a_page_that_a_test_reads_or_say_why_they_are_not_run() {
    let is_test = |name: &str| {
        [".ci/", "cli/tests/", "loadtest/tests/", "tests/e2e/"].iter().any(|folder| name.starts_with(folder))
    };
    let tests: String = sources().into_iter().filter(|(name, _)| is_test(name)).map(|(_, text)| text).collect();
    for (name, text) in manual() {
        let page = name.trim_start_matches("docs/").trim_end_matches(".md");
        let is_read = tests.contains(&format!("\"{page}\"")) || tests.contains(&format!("{name}\""));
        let has_markers = text.contains("<!-- commands: ");
        for block in Text(text).blocks().iter().filter(|block| block.is_run()) {
            assert!(
                is_read && block.caption.starts_with("<!--") == has_markers,
                "{name}: run this block in a test, or put `<!-- not run: REASON -->` before it:\n{}",
                block.content.0
            );
        }
    }
}
