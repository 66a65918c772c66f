//! The metrics of this crate. All are declared in the table at the top of this file.
//!
//! An exporter for Prometheus appends the unit and `_total`: `roadstead_storage_transferred` is scraped as
//! `roadstead_storage_transferred_bytes_total`.

use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Gauge, Histogram, Meter};

use crate::cloud::capabilities::{Capabilities, CapabilityAnswer};
use crate::error::{Operation, StorageErrorKind};
use crate::memory_use::caches::{ChecksumMemory, ChunkMemory};
use crate::memory_use::read_budget::ReadBudget;

const OPERATIONS: Metric = Metric {
    name: "roadstead_storage_operations",
    unit: "",
    help: "Storage operations, by outcome. The tier `store` counts all of the gateway's operations, and `object` \
         counts only those that reach the object store. The outcome `left` means that the operation was \
         cancelled",
};
const TRANSFERRED: Metric = Metric {
    name: "roadstead_storage_transferred",
    unit: "By",
    help: "Bytes read from and written to storage. The tier `store` includes reads from the memory and disk \
         caches, and `object` counts only traffic to and from the object store",
};
const DURATION: Metric = Metric {
    name: "roadstead_storage_operation_duration",
    unit: "s",
    help: "Latency of storage operations. Reads are timed until their first byte, and other operations until they \
         finish",
};
const LOOKUPS: Metric = Metric {
    name: "roadstead_storage_chunk_lookups",
    unit: "",
    help: "Lookups in the in-memory cache, which holds blobs in 4 MiB chunks. `result` is `hit`, `load` (the \
         chunk was loaded into memory) or `file` (the cache was full, so a local file was read directly). \
         `block` and `squeezed` mean that memory was short, so the read was reduced to 256 KiB or 32 KiB \
         respectively",
};
const CAPABILITY: Metric = Metric {
    name: "roadstead_storage_capability",
    unit: "",
    help: "1 if the object store supports a capability, otherwise 0. Roadstead tests the capabilities at start-up",
};
const DISK_EVENTS: Metric = Metric {
    name: "roadstead_storage_disk_events",
    unit: "",
    help: "Events in the local disk cache, such as hits, misses, failed writes and evictions",
};
const DISK: Metric = Metric {
    name: "roadstead_storage_disk",
    unit: "By",
    help: "Size of the local disk cache. `kind` is `used` for the current size, or `limit` for the maximum",
};
const MEMORY: Metric =
    Metric { name: "roadstead_storage_memory", unit: "By", help: "Memory used to cache and read blobs, by purpose" };

struct Metric {
    name: &'static str,
    /// The unit of the metric. Empty if the metric is a plain count.
    unit: &'static str,
    help: &'static str,
}

/// Returns the builder of an instrument with the name, unit and help text of a [`Metric`]. OpenTelemetry's builders share
/// no trait, so this cannot be a function.
macro_rules! instrument {
    ($meter:ident.$kind:ident($metric:ident)) => {
        $meter.$kind($metric.name).with_unit($metric.unit).with_description($metric.help)
    };
}

/// Histogram bounds in seconds, from a memory hit (microseconds) to a slow cloud store.
const DURATION_BOUNDS: [f64; 14] =
    [0.000_05, 0.000_2, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 30.0];

/// The result of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Ok,
    Failed(StorageErrorKind),
    /// The caller dropped the operation before its end.
    Cancelled,
}

impl Outcome {
    fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed(kind) => kind.name(),
            Self::Cancelled => "left",
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct TierMetrics {
    tier: &'static str,
    operations: Counter<u64>,
    transferred: Counter<u64>,
    duration: Histogram<f64>,
}

impl TierMetrics {
    pub(crate) fn new(meter: &Meter, tier: &'static str) -> Self {
        Self {
            tier,
            operations: instrument!(meter.u64_counter(OPERATIONS)).build(),
            transferred: instrument!(meter.u64_counter(TRANSFERRED)).build(),
            duration: instrument!(meter.f64_histogram(DURATION)).with_boundaries(DURATION_BOUNDS.to_vec()).build(),
        }
    }

    pub(crate) fn record_outcome(&self, operation: Operation, outcome: Outcome) {
        self.operations.add(1, &[self.tier(), operation_label(operation), KeyValue::new("outcome", outcome.name())]);
    }

    pub(crate) fn record_duration(&self, operation: Operation, elapsed: std::time::Duration) {
        self.duration.record(elapsed.as_secs_f64(), &[self.tier(), operation_label(operation)]);
    }

    pub(crate) fn record_bytes(&self, operation: Operation, bytes: u64) {
        if bytes > 0 {
            self.transferred.add(bytes, &[self.tier(), operation_label(operation)]);
        }
    }

    fn tier(&self) -> KeyValue {
        KeyValue::new("tier", self.tier)
    }
}

fn operation_label(operation: Operation) -> KeyValue {
    KeyValue::new("operation", operation.name())
}

/// How a read used the in-memory cache of blob chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lookup {
    /// The chunk was in memory.
    Hit,
    /// The chunk was loaded into memory.
    Load,
    /// The in-memory cache was full, and the chunk was read directly from a local file that was verified earlier.
    File,
    /// There was no memory to hold a whole 4 MiB chunk, so only one 256 KiB block of it was read.
    Block,
    /// Too much memory was held by blocks that wait to be sent to clients. So the read returned a 32 KiB copy instead
    /// of a whole 256 KiB block.
    Squeezed,
}

/// The metrics of the memory tier.
#[derive(Debug)]
pub(crate) struct MemoryMetrics {
    lookups: Counter<u64>,
}

impl MemoryMetrics {
    pub(crate) fn new(
        meter: &Meter,
        chunks: &ChunkMemory,
        [loads, read_ahead, reader_chunks, unsent_blocks]: [&ReadBudget; 4],
    ) -> Self {
        observe_memory(meter, "chunks", {
            let chunks = chunks.clone();
            move || chunks.used()
        });
        for (purpose, budget) in [
            ("loads", loads),
            ("read_ahead", read_ahead),
            ("reader_chunks", reader_chunks),
            ("unsent_blocks", unsent_blocks),
        ] {
            let budget = budget.clone();
            observe_memory(meter, purpose, move || budget.used());
        }

        let lookups = instrument!(meter.u64_counter(LOOKUPS)).build();
        Self { lookups }
    }

    pub(crate) fn record_lookup(&self, lookup: Lookup) {
        let result = match lookup {
            Lookup::Hit => "hit",
            Lookup::Load => "load",
            Lookup::File => "file",
            Lookup::Block => "block",
            Lookup::Squeezed => "squeezed",
        };
        self.lookups.add(1, &[KeyValue::new("result", result)]);
    }
}

/// What happened to a read, a write or a file of the local disk cache.
#[derive(Debug, Clone, Copy)]
pub(crate) enum DiskEvent {
    Hit,
    Miss,
    /// A disk read was so slow that the bucket answered first.
    Slow,
    /// A file was missing, unreadable or changed.
    Damaged,
    /// An object was not cached: there was no room, or too many chunks were waiting to be written.
    NotKept,
    WriteFailed,
    Evicted,
}

#[derive(Debug)]
pub(crate) struct DiskMetrics {
    events: Counter<u64>,
    bytes: Gauge<u64>,
}

impl DiskMetrics {
    /// The label values, in the order of the variants of [`DiskEvent`].
    const EVENTS: [&str; 7] = ["hit", "miss", "slow", "damaged", "not_kept", "write_failed", "evicted"];

    pub(crate) fn new(meter: &Meter) -> Self {
        let events = instrument!(meter.u64_counter(DISK_EVENTS)).build();
        for event in Self::EVENTS {
            events.add(0, &[KeyValue::new("event", event)]);
        }
        let bytes = instrument!(meter.u64_gauge(DISK)).build();
        Self { events, bytes }
    }

    pub(crate) fn count(&self, event: DiskEvent) {
        self.events.add(1, &[KeyValue::new("event", Self::EVENTS[event as usize])]);
    }

    pub(crate) fn set_usage(&self, (used, limit): (u64, u64)) {
        self.bytes.record(used, &[KeyValue::new("kind", "used")]);
        self.bytes.record(limit, &[KeyValue::new("kind", "limit")]);
    }
}

/// Exports the memory use of the checksums.
pub(crate) fn observe_checksums(meter: &Meter, checksums: ChecksumMemory) {
    observe_memory(meter, "checksums", move || checksums.used());
}

/// Exports the detected capabilities of the object store. Untested ones have no time series.
pub(crate) fn observe_capabilities(meter: &Meter, capabilities: Capabilities) {
    instrument!(meter.u64_observable_gauge(CAPABILITY))
        .with_callback(move |gauge| {
            for (name, answer) in capabilities.each() {
                let value = match answer {
                    CapabilityAnswer::Yes => 1,
                    CapabilityAnswer::No => 0,
                    CapabilityAnswer::Unknown => continue,
                };
                gauge.observe(value, &[KeyValue::new("capability", name)]);
            }
        })
        .build();
}

fn observe_memory(meter: &Meter, purpose: &'static str, used: impl Fn() -> u64 + Send + Sync + 'static) {
    instrument!(meter.u64_observable_gauge(MEMORY))
        .with_callback(move |gauge| gauge.observe(used(), &[KeyValue::new("purpose", purpose)]))
        .build();
}
