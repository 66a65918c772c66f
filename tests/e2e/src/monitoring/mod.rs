//! The files in `deploy/monitoring`, with promtool. `tests/e2e/src/metric_names.rs` checks that their metrics exist.

pub(crate) mod fleet;
mod paging;

use std::collections::BTreeSet;

use roadstead_testkit::{Sandbox, documentation, repository};
use serde_json::{Value, json};

fn read(name: &str) -> String {
    std::fs::read_to_string(repository("deploy/monitoring").join(name)).unwrap()
}

/// What follows a prefix in each line that has it.
fn values<'a>(text: &'a str, prefix: &str) -> Vec<&'a str> {
    text.lines().filter_map(|line| line.trim_start().strip_prefix(prefix)).collect()
}

fn metrics(text: &str) -> BTreeSet<&str> {
    let words = text.split(|character: char| !character.is_alphanumeric() && character != '_');
    words.filter(|word| word.starts_with("roadstead_") || word.starts_with("process_")).collect()
}

#[test]
fn each_alert_fires_on_its_fault_and_none_on_healthy_data() {
    let folder = repository("deploy/monitoring");
    Sandbox::new().run(&format!(
        "cd '{}'; promtool check rules --lint-fatal alerts.yaml; promtool test rules alerts.test.yaml",
        folder.display()
    ));
    let (alerts, tests) = (read("alerts.yaml"), read("alerts.test.yaml"));
    let expectations = tests.lines().filter(|line| line.contains("exp_samples:"));
    let tested: Vec<_> =
        expectations.filter_map(|line| line.rsplit_once("alertname=\"")?.1.split('"').next()).collect();
    assert_eq!(tested, values(&alerts, "- alert: "));
    assert_eq!(metrics(tests.split_once("name: healthy").unwrap().1), metrics(&alerts));
}

#[test]
fn each_alert_names_its_entry_in_the_runbook() {
    let alerts = read("alerts.yaml");
    let names = values(&alerts, "- alert: ");
    assert_eq!(values(&documentation::page("fixing/runbook").0, "## "), names);
    assert_eq!(values(&alerts, "runbook: docs/fixing/runbook.md#").join(" "), names.join(" ").to_lowercase());
}

#[test]
fn the_queries_of_the_dashboard_are_valid() {
    let dashboard: Value =
        read("dashboard.json").replace("$__rate_interval", "1m").replace("$__range", "1m").parse().unwrap();
    let targets = dashboard["panels"].as_array().unwrap().iter().flat_map(|panel| panel["targets"].as_array().unwrap());
    let rules: Vec<_> = targets
        .enumerate()
        .map(|(number, target)| json!({ "record": format!("query_{number}"), "expr": target["expr"] }))
        .collect();
    let sandbox = Sandbox::new();
    sandbox.write("dashboard.yaml", &json!({ "groups": [{ "name": "dashboard", "rules": rules }] }).to_string());
    sandbox.run("promtool check rules dashboard.yaml");
}
