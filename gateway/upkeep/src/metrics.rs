//! The metrics of the space in the object store, of evictions, limits, checks and backups.

roadstead_base::metrics_table!(UpkeepMetrics {
    store_bytes: Gauge(
        "roadstead_store_bytes",
        "Total size of the objects in this region's object store. `state` is `live`, or `retired` for objects \
         that are waiting to be deleted",
    ),
    store_objects: Gauge(
        "roadstead_store_objects",
        "Number of objects in this region's object store. `state` is `live`, or `retired` for objects that are \
         waiting to be deleted"
    ),
    store_limit: Gauge(
        "roadstead_store_limit_bytes",
        "Size limit of the object store. When usage exceeds 95% of this limit, Roadstead serves new layers \
         without caching them",
    ),
    other_owner: Gauge(
        "roadstead_store_other_owner",
        "1 if the object store belongs to another cluster or region, otherwise 0. While the value is 1, this \
         gateway refuses to cache anything in that store",
    ),
    evicted_objects: Counter(
        "roadstead_evicted_objects",
        "Cached objects that this gateway has evicted, either to free space or because of their age"
    ),
    evicted_bytes: Counter("roadstead_evicted_bytes", "Total size of the cached objects that this gateway has evicted"),
    groups_over_quota: Gauge(
        "roadstead_groups_over_quota",
        "Number of groups that have more cache entries or tags than `entries_per_group` allows"
    ),
    limit_usage: Gauge(
        "roadstead_limit_usage_percent",
        "Percentage of each limit that is in use. For a per-group limit, this is the highest percentage of any \
         group. One gateway reports the value, and the others report 0",
    ),
    incomplete_recalls: Gauge(
        "roadstead_incomplete_recalls",
        "Number of recalls whose platform images or holds could not be stored, because of the configuration's size \
         limit. Clients can still pull those platform images by digest, or get the repository's new images",
    ),
    check_wait: Gauge(
        "roadstead_check_wait_seconds",
        "Longest time that a queued check has been waiting, counting only checks that are delaying a pull. Only \
         one gateway reports the value",
    ),
    notice_wait: Gauge(
        "roadstead_notice_wait_seconds",
        "Age of the oldest notice that has not yet been delivered to its webhook. Only one gateway reports the \
         value",
    ),
    backup_age: Gauge(
        "roadstead_backup_age_seconds",
        "Age of the newest metadata backup in the object store. If there is no backup, this is the gateway's \
         uptime",
    ),
    backup_interval: Gauge("roadstead_backup_interval_seconds", "Configured interval between backups"),
});
