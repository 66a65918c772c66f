//! The metrics of downloads, prefetches, tags and the cluster.

roadstead_base::metrics_table!(CacheMetrics {
    downloads: CounterBy(
        "roadstead_downloads",
        "Finished blob downloads, by outcome",
        "outcome",
        &["stored", "not_stored", "handed_over", "stalled", "lease_lost", "abandoned"],
    ),
    downloads_running: Running("roadstead_downloads_running", "Blob downloads in progress"),
    followed: CounterBy(
        "roadstead_downloads_followed",
        "Downloads that followed another gateway, by event: the start and each outcome",
        "outcome",
        &["began", "ended", "handed_over", "broke", "unreachable"],
    ),
    unrecorded: Running(
        "roadstead_unrecorded",
        "Results that are not recorded in the metadata yet: running downloads and pending records",
    ),
    prefetches: CounterBy(
        "roadstead_prefetches",
        "Prefetches of the blobs in served manifests, by outcome",
        "outcome",
        &["fetched", "promoted", "stored", "shared", "running", "failed"],
    ),
    prefetches_running: Running("roadstead_prefetches_running", "Running downloads that no client has requested yet"),
    prefetches_used: Counter(
        "roadstead_prefetches_used",
        "Prefetched blobs that a client requested during or after the download"
    ),
    prefetch_bytes: Counter(
        "roadstead_prefetch_bytes",
        "Bytes of blobs that were downloaded completely before a client requested them",
    ),
    region_copies: CounterBy(
        "roadstead_region_copies",
        "Requests for copies from other regions, by region and outcome",
        "outcome",
        &[],
    ),
    region_bytes: CounterBy("roadstead_region_bytes", "Bytes received from other regions, by region", "region", &[]),
    stale_answers: CounterBy(
        "roadstead_stale_answers",
        "Stale tags served, by reason",
        "reason",
        &["connection", "timeout", "rate_limited", "server_error"],
    ),
    refreshes: CounterBy(
        "roadstead_refreshes",
        "Tags revalidated before they became stale, by outcome",
        "outcome",
        &["same", "moved", "gone", "elsewhere", "failed"],
    ),
    fleet_gateways: Gauge(
        "roadstead_fleet_gateways",
        "Gateways with an open session, from the last keep-alive response"
    ),
    fleet_present: Gauge(
        "roadstead_fleet_present",
        "Whether the last keep-alive to the metadata succeeded: 1 yes, 0 no"
    ),
    wrong_clocks: Gauge(
        "roadstead_wrong_clocks",
        "Clocks that differ from those of the other nodes and gateways, or from those of the upstreams and the bucket",
    ),
});
