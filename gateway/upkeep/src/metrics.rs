//! The metrics of the space in the object store, of evictions, limits, checks and backups.

roadstead_base::metrics_table!(UpkeepMetrics {
    store_bytes: Gauge(
        "roadstead_store_bytes",
        "Bytes in the region's object store: live, or retired and about to be deleted",
    ),
    store_objects: Gauge("roadstead_store_objects", "Objects in the region's object store, by state"),
    store_limit: Gauge(
        "roadstead_store_limit_bytes",
        "Size limit of the object store. Above 95 % of it, no more layers are stored",
    ),
    other_owner: Gauge(
        "roadstead_store_other_owner",
        "1 if the object store belongs to another cluster or region, so that nothing is stored",
    ),
    evicted_objects: Counter("roadstead_evicted_objects", "Objects that this gateway evicted, for space or by age"),
    evicted_bytes: Counter("roadstead_evicted_bytes", "Size of the objects that this gateway evicted"),
    groups_over_quota: Gauge("roadstead_groups_over_quota", "Groups with more cache entries than `entries_per_group`"),
    limit_usage: Gauge(
        "roadstead_limit_usage_percent",
        "How much of a limit is used, in the group that is closest to it. One gateway reports it, and the others report 0",
    ),
    incomplete_recalls: Gauge(
        "roadstead_incomplete_recalls",
        "Recalled indexes whose platforms are still served, because the configuration had no room for them",
    ),
    check_wait: Gauge(
        "roadstead_check_wait_seconds",
        "How long the oldest digest that pulls are waiting for has been queued for a check. One gateway reports it",
    ),
    notice_wait: Gauge(
        "roadstead_notice_wait_seconds",
        "How long the oldest notice has been waiting for its webhook to accept it. One gateway reports it",
    ),
    backup_age: Gauge(
        "roadstead_backup_age_seconds",
        "Age of the newest metadata backup in the object store, or the uptime if there is none",
    ),
    backup_interval: Gauge("roadstead_backup_interval_seconds", "Configured interval between backups"),
});
