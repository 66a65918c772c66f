//! Background work that no request waits for.

pub mod backups;
pub mod cleanup;
pub mod credential_alerts;
pub mod daily_sweep;
pub mod expiry_watch;
pub mod store_space;
pub mod warm_up_schedule;
