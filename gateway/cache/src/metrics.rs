//! The metrics of downloads, prefetches, tags and the cluster.

roadstead_base::metrics_table!(CacheMetrics {
    downloads: CounterBy(
        "roadstead_downloads",
        "Blob downloads that have ended, by outcome. `stored` means that the blob is now cached, and \
         `not_stored` that it was downloaded but not cached. Other outcomes say why a download was interrupted",
        "outcome",
        &["stored", "not_stored", "handed_over", "stalled", "lease_lost", "abandoned"],
    ),
    downloads_running: Running("roadstead_downloads_running", "Blob downloads in progress"),
    redirect_waits: Running(
        "roadstead_redirect_waits_running",
        "Requests that are waiting until a new layer is stored, so that they can be redirected to the bucket",
    ),
    followed: CounterBy(
        "roadstead_downloads_followed",
        "Attempts to stream a blob from another gateway that is already downloading it. `began` counts the \
         streams that started. The other outcomes count how attempts finished: `ended` (the download is over), \
         `handed_over` (the other gateway gave up the download), `broke` (the stream failed) or `unreachable`",
        "outcome",
        &["began", "ended", "handed_over", "broke", "unreachable"],
    ),
    unrecorded: Running(
        "roadstead_unrecorded",
        "Downloads and tag lookups that this gateway has not yet recorded on the nodes, including downloads \
         that are still in progress",
    ),
    prefetches: CounterBy(
        "roadstead_prefetches",
        "Attempts to prefetch a blob, by outcome. When Roadstead serves a manifest, it prefetches the image's \
         blobs before the client requests them",
        "outcome",
        &["fetched", "promoted", "stored", "shared", "running", "failed"],
    ),
    prefetches_running: Running(
        "roadstead_prefetches_running",
        "Prefetches in progress that no client has requested yet"
    ),
    prefetches_used: Counter(
        "roadstead_prefetches_used",
        "Prefetched blobs that a client requested during or after the download"
    ),
    prefetch_bytes: Counter(
        "roadstead_prefetch_bytes",
        "Total size of the blobs whose prefetch finished before any client requested them",
    ),
    region_copies: CounterBy(
        "roadstead_region_copies",
        "Attempts to read cached content from another region's bucket. The outcome is `opened` (success), \
         `lost` (the content is no longer there) or `away` (the bucket could not be read)",
        "outcome",
        &[],
    ),
    region_bytes: CounterBy(
        "roadstead_region_bytes",
        "Bytes that this gateway has read from the buckets of other regions",
        "source_region",
        &[]
    ),
    stale_answers: CounterBy(
        "roadstead_stale_answers",
        "Responses that served a cached tag after its TTL had expired. `reason` says why Roadstead could not \
         revalidate the tag with the upstream",
        "reason",
        &["connection", "timeout", "rate_limited", "server_error"],
    ),
    fleet_gateways: Gauge(
        "roadstead_fleet_gateways",
        "Number of gateways that are connected to the cluster, as last reported to this gateway by the nodes"
    ),
    fleet_present: Gauge(
        "roadstead_fleet_present",
        "1 if the nodes responded to this gateway's latest heartbeat, otherwise 0"
    ),
    wrong_clocks: Gauge(
        "roadstead_wrong_clocks",
        "Number of clock mismatches that this gateway knows of. Every node and gateway is compared with the \
         Raft leader. This gateway is also compared with the time that the bucket or the upstreams report",
    ),
});
