//! Background work that no request waits for: eviction, the removal of obsolete rows, backups, scheduled warm-ups,
//! notices and alerts.

pub mod backups;
mod cleanup;
mod credential_alerts;
mod entry_quota;
pub mod expiry_watch;
mod facts_quota;
pub mod images_in_use;
pub mod limit_watch;
pub mod metrics;
mod migration;
pub mod store_space;
mod sweep;
pub mod tasks;
mod unused_upstreams;
pub mod warm_up_schedule;
pub mod webhook_client;
