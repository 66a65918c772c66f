//! The metrics of the stories of pulls.

use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Meter};
use roadstead_proto::records::story::Cause;

use super::counters::{counter, counter_by};

#[derive(Debug, Clone)]
pub struct StoryMetrics {
    stories: Counter<u64>,
    dropped: Counter<u64>,
}

impl StoryMetrics {
    pub fn new(meter: &Meter) -> Self {
        let of_requests = Cause::NAMES.iter().filter(|(cause, _)| *cause <= Cause::Slow);
        let causes: Vec<_> = of_requests.map(|(_, name)| *name).collect();
        let help = "Requests that failed, were slow or met a fault, by cause";
        Self {
            stories: counter_by(meter, "roadstead_stories", help, "cause", &causes),
            dropped: counter(meter, "roadstead_stories_dropped", "Stories of such requests that were not kept"),
        }
    }

    pub fn added(&self, cause: Cause) {
        self.stories.add(1, &[KeyValue::new("cause", cause.name())]);
    }

    pub fn dropped(&self) {
        self.dropped.add(1, &[]);
    }
}
