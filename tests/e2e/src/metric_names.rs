//! Generates the reference of metrics from a running cluster, and compares them with the documents, the alerts, the dashboard and the chart.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Fault, Upstream};
use roadstead_testkit::bucket::{self, ACCESS_KEY, SECRET_KEY};
use roadstead_testkit::cluster::{ADMIN_TOKEN, Cluster, NodeProcess};
use roadstead_testkit::documentation::{assert_generated, is_update, row};
use roadstead_testkit::{Roadstead, Sandbox, TIMEOUT, files, repository};
use serde_json::Value;

use crate::support::{GATEWAY, REGISTRY_URL, pull_blob, until_idle, upstream_with};

const S3: &str = "127.0.0.1:9000";
/// Prometheus adds these labels, and renames those of a metric that have the same name.
const TARGET_LABELS: [&str; 7] = ["job", "instance", "cluster", "namespace", "region", "endpoint", "pod"];

const INTRODUCTION: &str = "# Metrics

This page lists the Prometheus metrics that gateways and nodes export. `roadstead serve` exports the same metrics as a
gateway. To set up scraping and alerts, see [Monitor Roadstead](../running/monitoring.md).

Metric names, types and label names are stable: none is removed or renamed unless the changelog of an earlier release
has announced it. Some series appear only after their first event. Labels never contain image names or client addresses.
";

/// The type and the label names of each metric.
type Metrics = BTreeMap<String, (String, BTreeSet<String>)>;

fn read(path: &str) -> String {
    fs::read_to_string(repository(path)).unwrap()
}

/// Each word, with the text before and after it.
fn words(text: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| !word.is_empty());
    words.map(move |word| {
        let at = word.as_ptr().addr() - text.as_ptr().addr();
        (&text[..at], word, &text[at + word.len()..])
    })
}

/// The label names in samples, queries, the templates of alerts, and legends.
fn label_names(text: &str) -> impl Iterator<Item = &str> {
    words(text).filter_map(|(before, word, after)| {
        let is_matcher = ["=\"", "=~", "!=\"", "!~"].iter().any(|operator| after.starts_with(operator));
        let is_in_list = before.rsplit_once('(').is_some_and(|(head, list)| {
            !list.contains(')') && [" by ", " without ", " on "].iter().any(|keyword| head.ends_with(keyword))
        });
        (is_matcher || is_in_list || before.ends_with("$labels.") || before.ends_with("{{")).then_some(word)
    })
}

fn parse(scrape: &str) -> Metrics {
    let mut metrics = Metrics::new();
    for family in scrape.split("# TYPE ").skip(1) {
        let (name, kind) = family.lines().next().unwrap().split_once(' ').unwrap();
        let labels = family.lines().filter(|line| !line.starts_with('#')).flat_map(label_names);
        let labels = labels.filter(|label| *label != "le").map(str::to_owned).collect();
        metrics.insert(name.to_owned(), (kind.to_owned(), labels));
    }
    metrics
}

/// The rows of the tables in these sections of the reference.
fn reference(sections: &[&str]) -> Metrics {
    let page = read("docs/reference/metrics.md");
    let sections = page.split("\n## ").filter(|section| sections.contains(&section.lines().next().unwrap()));
    let rows = sections.flat_map(str::lines).filter(|line| line.starts_with("| `"));
    rows.map(|row| {
        let cells: Vec<_> = row.split('|').map(|cell| cell.trim_matches([' ', '`'])).collect();
        (cells[1].to_owned(), (cells[2].to_owned(), words(cells[3]).map(|(_, label, _)| label.to_owned()).collect()))
    })
    .collect()
}

/// The reference, with the help texts of these scrapes.
fn reference_page(at_gateway: &str, at_node: &str) -> String {
    let rows = |scrape: &str| -> BTreeSet<String> {
        let rows = parse(scrape).into_iter().map(|(name, (kind, labels))| {
            let help = scrape.lines().find_map(|line| line.strip_prefix(&format!("# HELP {name} ")));
            let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
            row(&[&format!("`{name}`"), &kind, &labels.join(", "), help.expect("every metric has a help text")])
        });
        rows.collect()
    };
    let [gateway, node] = [at_gateway, at_node].map(rows);
    let mut page = INTRODUCTION.to_owned();
    for (title, rows) in
        [("every process", &gateway & &node), ("gateways", &gateway - &node), ("nodes", &node - &gateway)]
    {
        page += &format!("\n## Metrics of {title}\n\n| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n");
        page.extend(rows);
    }
    page
}

/// The labels of the series with this name, if it exists.
fn labels_of<'a>(metrics: &'a Metrics, series: &str) -> Option<Vec<&'a str>> {
    let histogram = || {
        let name = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| series.strip_suffix(suffix))?;
        metrics.get(name).filter(|(kind, _)| kind == "histogram")
    };
    let (_, labels) = metrics.get(series).or_else(histogram)?;
    Some(labels.iter().map(String::as_str).chain(series.ends_with("_bucket").then_some("le")).collect())
}

fn assert_names_exist(metrics: &Metrics) {
    let resources = files(&repository("clients/terraform/docs/resources"));
    let is_resource =
        |word: &str| resources.iter().any(|page| word.strip_prefix("roadstead_") == page.file_stem().unwrap().to_str());
    let mut documents = [files(&repository("docs")), files(&repository("deploy"))].concat();
    documents.retain(|file| {
        ["md", "yaml", "json", "toml", "tpl", "txt"].iter().any(|kind| file.extension() == Some(kind.as_ref()))
    });
    documents.extend(["README.md", "SECURITY.md"].map(repository));

    let mut unknown = Vec::new();
    for file in documents {
        let text = fs::read_to_string(&file).unwrap();
        for (_, word, after) in words(&text) {
            let is_crate = after.starts_with("::") || after.starts_with('=');
            let name = word.strip_prefix("roadstead_").or_else(|| word.strip_prefix("process_"));
            // The file of a Debian package has its version there.
            if name.is_none_or(|name| name.starts_with(char::is_numeric)) || is_crate || is_resource(word) {
                continue;
            }
            let is_prefix = after.starts_with(['…', '*']) && metrics.keys().any(|name| name.starts_with(word));
            if !is_prefix && labels_of(metrics, word).is_none() {
                unknown.push(format!("{word} in {}", file.display()));
            }
        }
    }

    assert!(unknown.is_empty(), "these metrics do not exist: {unknown:#?}");
}

fn assert_labels_exist(metrics: &Metrics) {
    let alerts = read("deploy/monitoring/alerts.yaml");
    let dashboard: Value = serde_json::from_str(&read("deploy/monitoring/dashboard.json")).unwrap();
    let targets = dashboard["panels"].as_array().unwrap().iter().flat_map(|panel| panel["targets"].as_array().unwrap());
    let queries = targets.map(|target| ["expr", "legendFormat"].map(|key| target[key].as_str().unwrap()).join("\n"));
    for query in queries.chain(alerts.split("- alert:").skip(1).map(str::to_owned)) {
        let known: Vec<_> = words(&query).filter_map(|(_, word, _)| labels_of(metrics, word)).flatten().collect();
        for label in label_names(&query) {
            assert!(known.contains(&label) || TARGET_LABELS.contains(&label), "no label `{label}` for\n{query}");
        }
    }
    for (name, (_, labels)) in metrics {
        assert!(TARGET_LABELS.iter().all(|label| !labels.contains(*label)), "Prometheus renames a label of {name}");
    }
}

/// A gateway with a bucket, a storage budget and a second region, which some metrics need.
fn start_gateway(sandbox: &Sandbox, cluster: &Cluster, node: &NodeProcess, upstream: &Upstream) -> Roadstead {
    let settings = format!(
        "storage_budget = '10GB'
        storage.regions.far.s3 = {{ bucket = 'images', region = 'far' }}
        [storage.s3]
        bucket = 'images'
        endpoint = 'http://{S3}'
        allow_http = true
        access_key_id = '{ACCESS_KEY}'
        secret_access_key_env = 'S3_SECRET'"
    );
    sandbox.write("gateway.toml", &settings);
    let options = format!(
        "--config gateway.toml --listen {GATEWAY} --peer-listen 127.0.0.1:0 --upstream local={} --anonymous-pull true \
         --allow-upstream-network 127.0.0.0/8",
        upstream.url()
    );
    let mut gateway = cluster.gateway_of("gw-a", &[&node.address]);
    gateway.args(options.split_whitespace()).env("S3_SECRET", SECRET_KEY).env("ROADSTEAD_ADMIN_TOKEN", ADMIN_TOKEN);
    Roadstead::from(sandbox.spawn("gateway", gateway)).until_it_serves()
}

fn pull(sandbox: &Sandbox, image: &Image) {
    sandbox.run(&format!("curl -fsS {REGISTRY_URL}/library/demo/manifests/1"));
    for blob in image.blobs() {
        pull_blob(sandbox, blob);
    }
}

/// Causes the series that need an event: a token that expires, a download, a rate budget, a failing upstream.
async fn use_gateway(sandbox: &Sandbox, gateway: &Roadstead, upstream: &Upstream, image: &Image) {
    sandbox.set("ROADSTEAD_TOKEN", ADMIN_TOKEN);
    sandbox.run(&format!("roadstead token create ci --role reader --expires-in 90d --url {}", gateway.url));

    let budget =
        ["ratelimit-limit", "ratelimit-remaining"].map(|name| Fault::header(name, "100;w=21600").on_manifests());
    upstream.set_faults(budget);
    pull(sandbox, image);
    until_idle(gateway).await;

    let limited = [Fault::status(429, "TOOMANYREQUESTS"), Fault::header("retry-after", "600")];
    upstream.set_faults(limited.map(Fault::on_manifests));
    for tag in ["refused", "not-sent"] {
        assert!(sandbox.fails(&format!("curl -fsS {REGISTRY_URL}/library/demo/manifests/{tag}")).contains("429"));
    }
}

/// The rows that only one side has.
fn differences(documented: &Metrics, scraped: &Metrics) -> Vec<String> {
    let only = |side: &str, these: &Metrics, others: &Metrics| -> Vec<String> {
        let rows = these.iter().filter(|(name, row)| others.get(*name) != Some(row));
        rows.map(|row| format!("only {side}: {row:?}")).collect()
    };
    [only("documented", documented, scraped), only("scraped", scraped, documented)].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_alerts_and_the_dashboard_name_the_metrics_of_a_cluster() {
    let sandbox = Sandbox::new();
    sandbox.run("mkdir -p s3/images");
    let _s3 = bucket::start(&sandbox, S3);
    let (upstream, image) = upstream_with(Config::default(), &[100_000]).await;
    let cluster = Cluster::new(sandbox.path(""));
    let node = cluster.create();
    let gateway = start_gateway(&sandbox, &cluster, &node, &upstream);
    use_gateway(&sandbox, &gateway, &upstream, &image).await;

    let of_gateways = reference(&["Metrics of every process", "Metrics of gateways"]);
    let of_nodes = reference(&["Metrics of every process", "Metrics of nodes"]);

    // Background tasks set some of the gauges.
    let deadline = Instant::now() + TIMEOUT;
    let (at_gateway, at_node) = loop {
        pull(&sandbox, &image);
        let [at_gateway, at_node] =
            [&gateway.admin_url, &node.admin_url].map(|url| sandbox.run(&format!("curl -fsS {url}/metrics")));
        let wrong = [differences(&of_gateways, &parse(&at_gateway)), differences(&of_nodes, &parse(&at_node))];
        // An update waits for the known metrics too, and drops those that do not appear.
        let has_all_known = wrong.iter().flatten().all(|row| row.starts_with("only scraped"));
        let is_late = Instant::now() >= deadline;
        if has_all_known || (is_late && is_update()) {
            break (at_gateway, at_node);
        }
        assert!(!is_late, "docs/reference/metrics.md differs from gateway and node: {wrong:#?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    };

    assert_generated("reference/metrics", &reference_page(&at_gateway, &at_node));
    let mut metrics = parse(&at_gateway);
    metrics.append(&mut parse(&at_node));
    assert_names_exist(&metrics);
    assert_labels_exist(&metrics);

    let value = |scrape: &str, series: &str| -> f64 {
        let sample = scrape.lines().find(|line| line.starts_with(series)).unwrap_or_else(|| panic!("no {series}"));
        sample.rsplit(' ').next().unwrap().parse().unwrap()
    };
    for scrape in [&at_gateway, &at_node] {
        assert!((3.0..value(scrape, "process_max_fds")).contains(&value(scrape, "process_open_fds")));
        assert!(value(scrape, "process_resident_memory_bytes") > 1e6);
    }
    assert!(value(&at_gateway, "roadstead_registry_pulls_total{group=\"default\"") >= 1.0);
    let downloads =
        value(&at_gateway, "roadstead_upstream_download_seconds_count{group=\"default\",upstream=\"local\"}");
    assert!(downloads >= 1.0);
}
