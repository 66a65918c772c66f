//! Background work that no request waits for: eviction, the removal of obsolete rows, backups, scheduled warm-ups,
//! notices and alerts.

pub mod backups;
pub mod cleanup;
pub mod credential_alerts;
pub mod entry_quota;
pub mod expiry_watch;
pub mod facts_quota;
pub mod images_in_use;
pub mod limit_watch;
pub mod metrics;
pub mod migration;
pub mod store_space;
pub mod sweep;
pub mod unused_upstreams;
pub mod warm_up_schedule;
pub mod webhook_client;
