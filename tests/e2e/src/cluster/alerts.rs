//! Evaluates the alerts in `deploy/monitoring/alerts.yaml` with promtool, on the metrics of running processes.
//!
//! The alerts wait for minutes before they fire, so one scrape is repeated for longer than any of them waits. The
//! result is what would fire if the present state lasted. Counters stand still meanwhile, so an alert on a rate never
//! fires here.

use std::time::{Duration, Instant};

use futures::future::join_all;
use roadstead_testkit::cluster::ADMIN_TOKEN;
use roadstead_testkit::{Sandbox, TIMEOUT, http_client, repository};
use serde_json::{Value, json};

use crate::cluster::cluster_fixture::{ClusterFixture, Member};

/// For how many minutes a scrape is repeated.
const MINUTES: usize = 30;
/// The default of Prometheus.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);
/// Each evaluation starts promtool, which should not take the processor from the cluster.
const EVALUATION_PAUSE: Duration = Duration::from_millis(250);

/// The processes that a Prometheus server would scrape.
pub(crate) struct Monitoring<'a> {
    sandbox: &'a Sandbox,
    targets: Vec<Target>,
}

struct Target {
    job: &'static str,
    instance: String,
    admin_url: String,
}

impl<'a> Monitoring<'a> {
    /// Monitors a single `roadstead serve`.
    pub(crate) fn of_server(sandbox: &'a Sandbox, admin_url: &str) -> Self {
        let target = Target { job: "roadstead", instance: "server".to_owned(), admin_url: admin_url.to_owned() };
        Self { sandbox, targets: vec![target] }
    }

    /// The sorted names of the alerts that fire. A name is repeated for each notification that the operator would get.
    /// If an alert has a `kind` label, its value follows the name after a slash.
    pub(crate) async fn firing_alerts(&self) -> Vec<String> {
        let path = repository("deploy/monitoring/alerts.yaml");
        let rules = std::fs::read_to_string(&path).unwrap();
        let series = join_all(self.targets.iter().map(|target| target.scrape(&rules))).await.concat();

        // promtool cannot list alerts, but it prints them if a test expects none.
        let query =
            json!({ "expr": "ALERTS{alertstate='firing'}", "eval_time": format!("{MINUTES}m"), "exp_samples": [] });
        let test = json!({ "interval": "1m", "input_series": series, "promql_expr_test": [query] });
        self.sandbox.write("alerts.test.json", &json!({ "rule_files": [path], "tests": [test] }).to_string());
        let ended = self.sandbox.output("promtool test rules alerts.test.json");
        if ended.code == Some(0) {
            return Vec::new();
        }

        let output = ended.output();
        let (_, samples) = output.split_once("got:").unwrap_or_else(|| panic!("promtool failed:\n{output}"));
        let mut alerts: Vec<String> = samples.split('}').filter_map(alert_name).collect();
        assert!(!alerts.is_empty(), "promtool names no alert:\n{output}");
        alerts.sort();
        alerts
    }

    /// Waits until this alert fires, whichever others do. `name` may include a kind.
    pub(crate) async fn until_alert_fires(&self, name: &str) {
        let is_named = |alert: &String| alert == name || alert.split('/').next() == Some(name);
        self.until(name, |firing| firing.iter().any(is_named)).await;
    }

    /// Waits until exactly these alerts fire, as [`Self::firing_alerts`] lists them.
    pub(crate) async fn until_alerts_are(&self, expected: &[&str]) {
        self.until(&format!("exactly {expected:?}"), |firing| firing == expected).await;
    }

    async fn until(&self, expected: &str, holds: impl Fn(&[String]) -> bool) {
        let began = Instant::now();
        loop {
            let firing = self.firing_alerts().await;
            if holds(&firing) {
                return;
            }

            assert!(began.elapsed() < TIMEOUT, "{expected} should fire, but the alerts are {firing:?}");
            tokio::time::sleep(EVALUATION_PAUSE).await;
        }
    }
}

impl Target {
    fn of(job: &'static str, member: &Member) -> Self {
        Self { job, instance: member.name.clone(), admin_url: format!("http://{}", member.health) }
    }

    /// Returns `up` and the series that `rules` mentions, as input for promtool.
    async fn scrape(&self, rules: &str) -> Vec<Value> {
        let request = http_client().get(format!("{}/metrics", self.admin_url)).timeout(SCRAPE_TIMEOUT);
        let response = async { request.send().await?.error_for_status()?.text().await };
        let Ok(text) = response.await else { return vec![self.series("up", "", "0")] };

        let mut all = vec![self.series("up", "", "1")];
        for sample in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (series, value) = sample.rsplit_once(' ').unwrap();
            let (name, labels) = series.trim_end_matches('}').split_once('{').unwrap_or((series, ""));
            if rules.contains(name) {
                all.push(self.series(name, labels, value));
            }
        }
        all
    }

    fn series(&self, name: &str, labels: &str, value: &str) -> Value {
        let Self { job, instance, .. } = self;
        let series = format!("{name}{{job=\"{job}\",instance=\"{instance}\",{labels}}}");
        json!({ "series": series, "values": ([value; MINUTES + 1].join(" ")) })
    }
}

/// The name and kind of the alert with these labels.
fn alert_name(labels: &str) -> Option<String> {
    let name = label(labels, "alertname")?;
    Some(label(labels, "kind").map_or_else(|| name.to_owned(), |kind| format!("{name}/{kind}")))
}

fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    labels.split_once(&format!(" {name}=\""))?.1.split('"').next()
}

impl ClusterFixture {
    /// Monitors all members, including those that are not running.
    fn monitoring(&self) -> Monitoring<'_> {
        let nodes = self.nodes.iter().map(|node| Target::of("roadstead-node", node));
        let gateways = self.gateways.iter().map(|gateway| Target::of("roadstead-gateway", gateway));
        Monitoring { sandbox: &self.sandbox, targets: nodes.chain(gateways).collect() }
    }

    /// See [`Monitoring::firing_alerts`].
    pub(crate) async fn firing_alerts(&self) -> Vec<String> {
        self.monitoring().firing_alerts().await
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
