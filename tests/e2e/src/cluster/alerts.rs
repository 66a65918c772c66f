//! Evaluates the alerts in `deploy/monitoring/alerts.yaml` with promtool, on the metrics of running processes.
//!
//! The alerts wait for minutes before they fire, so the latest scrape is repeated for longer than any of them waits. The
//! result is what would fire if the present state lasted. Counters stand still meanwhile, so an alert on a rate never
//! fires here.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use futures::future::join_all;
use roadstead_testkit::cluster::ADMIN_TOKEN;
use roadstead_testkit::{Sandbox, TIMEOUT, http_client, repository};
use serde_json::{Value, json};

use crate::cluster::cluster_fixture::{ClusterFixture, Member};

/// For how many minutes the latest scrape is repeated to see all alerts.
const ALL_FIRE_WITHIN: usize = 30;
/// The minutes within which an outage must page someone.
const PAGES_WITHIN: usize = 10;
/// The default of Prometheus.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);
/// Each evaluation starts promtool, which should not take the processor from the cluster.
const EVALUATION_PAUSE: Duration = Duration::from_millis(250);

/// The value of each series at one time.
type Scrape = BTreeMap<String, String>;

/// The processes that a Prometheus server would scrape.
pub(crate) struct Monitoring {
    pub(crate) targets: Vec<Target>,
    /// Earlier scrapes, one for each minute.
    history: Vec<Scrape>,
    /// The folder for promtool's input.
    folder: PathBuf,
}

pub(crate) struct Target {
    job: &'static str,
    instance: String,
    /// Empty if the target has no such label.
    pub(crate) region: String,
    admin_url: String,
}

impl Monitoring {
    /// Monitors a single `roadstead serve`.
    pub(crate) fn of_server(sandbox: &Sandbox, admin_url: &str) -> Self {
        let instance = "server".to_owned();
        let target = Target { job: "roadstead", instance, region: String::new(), admin_url: admin_url.to_owned() };
        Self { targets: vec![target], history: Vec::new(), folder: sandbox.path("") }
    }

    /// Adds the present state to the history, as if it had lasted for this many minutes.
    pub(crate) async fn observe(&mut self, minutes: usize) {
        let scrape = self.scrape().await;
        self.history.extend(vec![scrape; minutes]);
    }

    /// The sorted names of the alerts that fire. A name is repeated for each notification that the operator would get.
    /// If an alert has a `kind` or `region` label, its value follows the name after a slash.
    pub(crate) async fn firing_alerts(&self) -> Vec<String> {
        self.evaluate("ALERTS{alertstate='firing'}", ALL_FIRE_WITHIN).await
    }

    /// The critical alerts that have fired in the history, or that will within ten minutes.
    pub(crate) async fn pages(&self) -> Vec<String> {
        self.evaluate("last_over_time(ALERTS{alertstate='firing', severity='critical'}[1d])", PAGES_WITHIN).await
    }

    async fn scrape(&self) -> Scrape {
        let rules = std::fs::read_to_string(rules_file()).unwrap();
        join_all(self.targets.iter().map(|target| target.scrape(&rules))).await.into_iter().flatten().collect()
    }

    /// The alerts that `query` selects after the present state has lasted for this many minutes.
    async fn evaluate(&self, query: &str, minutes: usize) -> Vec<String> {
        let latest = self.scrape().await;
        let scrapes: Vec<&Scrape> = self.history.iter().chain(std::iter::repeat_n(&latest, minutes + 1)).collect();

        // promtool cannot list alerts, but it prints them if a test expects none.
        let query = json!({ "expr": query, "eval_time": format!("{}m", scrapes.len() - 1), "exp_samples": [] });
        let test = json!({ "interval": "1m", "input_series": input_series(&scrapes), "promql_expr_test": [query] });
        let file = self.folder.join("alerts.test.json");
        std::fs::write(&file, json!({ "rule_files": [rules_file()], "tests": [test] }).to_string()).unwrap();
        let ended = Command::new("promtool").args(["test", "rules"]).arg(file).output().unwrap();
        if ended.status.success() {
            return Vec::new();
        }

        let output = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
        let (_, samples) = output.split_once("got:").unwrap_or_else(|| panic!("promtool failed:\n{output}"));
        let mut alerts: Vec<String> = samples.split('}').filter_map(alert_name).collect();
        assert!(!alerts.is_empty(), "promtool names no alert:\n{output}");
        alerts.sort();
        alerts
    }

    /// Waits until exactly these alerts page someone, as [`Self::pages`] lists them.
    pub(crate) async fn until_pages_are(&self, expected: &[&str]) {
        until(&format!("exactly {expected:?}"), async || self.pages().await, |pages| pages == expected).await;
    }

    /// Waits until this alert fires, whichever others do. `name` may include a kind.
    pub(crate) async fn until_alert_fires(&self, name: &str) {
        let is_named = |alert: &String| alert == name || alert.split('/').next() == Some(name);
        until(name, async || self.firing_alerts().await, |firing| firing.iter().any(is_named)).await;
    }

    /// Waits until exactly these alerts fire, as [`Self::firing_alerts`] lists them.
    pub(crate) async fn until_alerts_are(&self, expected: &[&str]) {
        until(&format!("exactly {expected:?}"), async || self.firing_alerts().await, |firing| firing == expected).await;
    }
}

fn rules_file() -> PathBuf {
    repository("deploy/monitoring/alerts.yaml")
}

async fn until(expected: &str, alerts: impl AsyncFn() -> Vec<String>, holds: impl Fn(&[String]) -> bool) {
    let began = Instant::now();
    loop {
        let firing = alerts().await;
        if holds(&firing) {
            return;
        }

        assert!(began.elapsed() < TIMEOUT, "{expected} should fire, but the alerts are {firing:?}");
        tokio::time::sleep(EVALUATION_PAUSE).await;
    }
}

/// Turns scrapes into input for promtool. As in Prometheus, a series that a scrape lacks is marked as stale.
fn input_series(scrapes: &[&Scrape]) -> Vec<Value> {
    let names: BTreeSet<&String> = scrapes.iter().flat_map(|scrape| scrape.keys()).collect();
    let mut all = Vec::new();
    for name in names {
        let values: Vec<_> = scrapes.iter().map(|scrape| scrape.get(name).map_or("stale", String::as_str)).collect();
        all.push(json!({ "series": name, "values": values.join(" ") }));
    }
    all
}

impl Target {
    fn of(job: &'static str, member: &Member) -> Self {
        let admin_url = format!("http://{}", member.health);
        Self { job, instance: member.name.clone(), region: String::new(), admin_url }
    }

    /// Returns `up` and the series that `rules` mentions.
    async fn scrape(&self, rules: &str) -> Scrape {
        let request = http_client().get(format!("{}/metrics", self.admin_url)).timeout(SCRAPE_TIMEOUT);
        let response = async { request.send().await?.error_for_status()?.text().await };
        let Ok(text) = response.await else { return [(self.series("up", ""), "0".to_owned())].into() };

        let mut all = Scrape::from([(self.series("up", ""), "1".to_owned())]);
        for sample in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (series, value) = sample.rsplit_once(' ').unwrap();
            let (name, labels) = series.trim_end_matches('}').split_once('{').unwrap_or((series, ""));
            if rules.contains(name) {
                all.insert(self.series(name, labels), value.to_owned());
            }
        }
        all
    }

    fn series(&self, name: &str, labels: &str) -> String {
        let Self { job, instance, region, .. } = self;
        let region = if region.is_empty() { String::new() } else { format!("region=\"{region}\",") };
        format!("{name}{{job=\"{job}\",instance=\"{instance}\",{region}{labels}}}")
    }
}

/// The name, kind and region of the alert with these labels.
fn alert_name(labels: &str) -> Option<String> {
    let parts = [Some(label(labels, "alertname")?), label(labels, "kind"), label(labels, "region")];
    Some(parts.into_iter().flatten().collect::<Vec<_>>().join("/"))
}

fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    labels.split_once(&format!(" {name}=\""))?.1.split('"').next()
}

impl ClusterFixture {
    /// Monitors all gateways and then all nodes, including those that are not running.
    pub(crate) fn monitoring(&self) -> Monitoring {
        let gateways = self.gateways.iter().map(|gateway| Target::of("roadstead-gateway", gateway));
        let nodes = self.nodes.iter().map(|node| Target::of("roadstead-node", node));
        Monitoring { targets: gateways.chain(nodes).collect(), history: Vec::new(), folder: self.sandbox.path("") }
    }

    /// See [`Monitoring::until_alert_fires`].
    pub(crate) async fn until_alert_fires(&self, name: &str) {
        self.monitoring().until_alert_fires(name).await;
    }

    /// See [`Monitoring::until_alerts_are`].
    pub(crate) async fn until_alerts_are(&self, expected: &[&str]) {
        self.monitoring().until_alerts_are(expected).await;
    }

    /// Waits until `roadstead status` at this gateway prints an error that contains `text`.
    pub(crate) fn until_status_has_error(&self, gateway: usize, text: &str) {
        let url = format!("http://{}", self.gateways[gateway].pulls);
        // The command fails after the list if the metadata cannot be read.
        let status = format!("ROADSTEAD_TOKEN={ADMIN_TOKEN} roadstead status --url {url} || true");
        self.sandbox.until(&format!("({status}) | tee /dev/stderr | grep ^error | grep -F '{text}'"));
    }
}
