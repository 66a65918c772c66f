//! Metrics that have separate series for each upstream or each registry.
//!
//! They are not OpenTelemetry instruments, because those have one fixed limit on the number of series and cannot remove
//! any. Values are kept by the ID of the upstream or registry, and get its name when they are exported. So a renamed
//! one keeps its counts, and one that is deleted or was never used has no series. All other labels are constants, so a
//! group's limits on upstreams and registries also limit its series.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::{Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType};
use roadstead_proto::configuration::label::Label;
use roadstead_proto::configuration::upstream::SourceId;

/// The values of a metric's labels, apart from the labels that name the upstream or registry.
pub type LabelValues = [&'static str; 2];
pub const NO_LABELS: LabelValues = [""; 2];

#[derive(Debug)]
pub struct Family {
    pub name: &'static str,
    pub help: &'static str,
    pub instrument: Instrument,
    /// The metric's label names, apart from those that name the upstream or registry.
    pub labels: &'static [&'static str],
    /// The series that start at zero, given by their label values. They are exported as soon as an upstream or registry
    /// is first used.
    pub initial: &'static [LabelValues],
}

impl Family {
    /// Declares a metric without additional labels. Its series are exported only once they have a value.
    pub const fn new(instrument: Instrument, name: &'static str, help: &'static str) -> Self {
        Self { name, help, instrument, labels: &[], initial: &[] }
    }

    /// For a metric without additional labels: exports it as zero once an upstream or registry is first used.
    pub const fn starting_at_zero(self) -> Self {
        Self { initial: &[NO_LABELS], ..self }
    }

    pub const fn by(self, labels: &'static [&'static str], initial: &'static [LabelValues]) -> Self {
        Self { labels, initial, ..self }
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Instrument {
    Counter,
    Gauge,
    /// A histogram. Holds the upper bounds of its buckets, in seconds.
    Histogram(&'static [f64]),
}

#[derive(Debug, Clone, Default)]
struct Series {
    /// The value of a counter or gauge. For a histogram, the number of observations.
    value: u64,
    sum: Duration,
    /// For a histogram, the cumulative count of each bucket.
    buckets: Vec<u64>,
}

#[derive(Debug, Clone)]
struct ObjectSeries {
    label: Arc<Label>,
    /// The upstream's address and account, or `None` for a registry. The upstream's gauges are removed when this value
    /// changes.
    source: Option<SourceId>,
    /// The series, keyed by metric name and label values.
    series: HashMap<(&'static str, LabelValues), Series>,
}

/// The metric series of all upstreams, or of all registries. Clones share them.
#[derive(Debug, Clone)]
pub struct SeriesByObject {
    /// The name of the Prometheus label whose value is the name of the upstream or registry.
    kind: &'static str,
    families: &'static [&'static Family],
    descs: Arc<[Desc]>,
    objects: Arc<Mutex<HashMap<u64, ObjectSeries>>>,
}

impl SeriesByObject {
    pub fn new(kind: &'static str, families: &'static [&'static Family]) -> Self {
        let desc = |family: &&Family| {
            let labels = ["group", kind].iter().chain(family.labels).map(|label| (*label).to_owned()).collect();
            Desc::new(family.name.to_owned(), family.help.to_owned(), labels, HashMap::new())
                .expect("the names are valid constants")
        };
        Self { kind, families, descs: families.iter().map(desc).collect(), objects: Arc::default() }
    }

    /// Sets which upstreams or registries have metrics, and removes the series of all others. If the address or account
    /// (`SourceId`) of an upstream has changed, its gauges are removed too.
    pub fn set_objects<'a>(&self, objects: impl Iterator<Item = (u64, &'a Arc<Label>, Option<&'a SourceId>)>) {
        let is_gauge = |name: &str| {
            self.families.iter().any(|family| family.name == name && family.instrument == Instrument::Gauge)
        };

        let mut all = self.objects.lock();
        let mut before = std::mem::take(&mut *all);
        for (id, label, source) in objects {
            all.entry(id).or_insert_with(|| {
                let mut series = HashMap::default();
                if let Some(previous) = before.remove(&id) {
                    series = previous.series;
                    if previous.source.as_ref() != source {
                        series.retain(|(name, _), _| !is_gauge(name));
                    }
                }
                ObjectSeries { label: Arc::clone(label), source: source.cloned(), series }
            });
        }
    }

    fn update(&self, id: u64, family: &Family, labels: LabelValues, change: impl FnOnce(&mut Series)) {
        if let Some(object) = self.objects.lock().get_mut(&id) {
            change(object.series.entry((family.name, labels)).or_default());
        }
    }

    /// Adds to a counter.
    pub fn add(&self, id: u64, counter: &Family, labels: LabelValues, value: u64) {
        self.update(id, counter, labels, |series| series.value = series.value.saturating_add(value));
    }

    /// Sets a gauge.
    pub fn set(&self, id: u64, gauge: &Family, labels: LabelValues, value: u64) {
        self.update(id, gauge, labels, |series| series.value = value);
    }

    /// Adds an observation to a histogram.
    pub fn observe(&self, id: u64, histogram: &Family, duration: Duration) {
        let Instrument::Histogram(bounds) = histogram.instrument else { return };
        self.update(id, histogram, NO_LABELS, |series| {
            series.value += 1;
            series.sum = series.sum.saturating_add(duration);
            series.buckets.resize(bounds.len(), 0);
            for (count, bound) in series.buckets.iter_mut().zip(bounds) {
                *count += u64::from(duration.as_secs_f64() <= *bound);
            }
        });
    }

    fn export(&self, family: &Family, objects: &[ObjectSeries]) -> MetricFamily {
        let zero = Series::default();
        let mut exported = MetricFamily::default();
        for ObjectSeries { label, series, .. } in objects {
            let recorded = series.iter().filter(|((name, _), _)| *name == family.name);
            let initial = family.initial.iter().filter(|values| !series.contains_key(&(family.name, **values)));
            let all =
                recorded.map(|((_, values), series)| (values, series)).chain(initial.map(|values| (values, &zero)));
            for (values, series) in all {
                let of_object = [("group", label.group.as_str()), (self.kind, label.name.as_str())];
                let labels = of_object.into_iter().chain(family.labels.iter().copied().zip(*values));
                exported.mut_metric().push(metric(family.instrument, labels.map(label_pair).collect(), series));
            }
        }

        exported.set_name(family.name.to_owned());
        exported.set_help(family.help.to_owned());
        exported.set_field_type(match family.instrument {
            Instrument::Counter => MetricType::COUNTER,
            Instrument::Gauge => MetricType::GAUGE,
            Instrument::Histogram(_) => MetricType::HISTOGRAM,
        });
        exported
    }
}

impl Collector for SeriesByObject {
    fn desc(&self) -> Vec<&Desc> {
        self.descs.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        // The values are copied, so that the lock is not held during the export and requests need not wait for it.
        let used: Vec<_> = self.objects.lock().values().filter(|object| !object.series.is_empty()).cloned().collect();
        self.families.iter().map(|family| self.export(family, &used)).collect()
    }
}

fn label_pair((name, value): (&str, &str)) -> LabelPair {
    let mut pair = LabelPair::default();
    pair.set_name(name.to_owned());
    pair.set_value(value.to_owned());
    pair
}

fn metric(instrument: Instrument, labels: Vec<LabelPair>, series: &Series) -> Metric {
    let mut metric = Metric::from_label(labels);
    match instrument {
        Instrument::Counter => {
            let mut counter = Counter::default();
            counter.set_value(series.value as f64);
            metric.set_counter(counter);
        }
        Instrument::Gauge => {
            let mut gauge = Gauge::default();
            gauge.set_value(series.value as f64);
            metric.set_gauge(gauge);
        }
        Instrument::Histogram(bounds) => {
            let bucket = |(bound, count): (&f64, &u64)| {
                let mut bucket = Bucket::default();
                bucket.set_upper_bound(*bound);
                bucket.set_cumulative_count(*count);
                bucket
            };
            let mut histogram = Histogram::default();
            histogram.set_sample_count(series.value);
            histogram.set_sample_sum(series.sum.as_secs_f64());
            histogram.set_bucket(bounds.iter().zip(&series.buckets).map(bucket).collect());
            metric.set_histogram(histogram);
        }
    }
    metric
}
