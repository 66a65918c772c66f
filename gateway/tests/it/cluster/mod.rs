//! Several gateways, and the metadata between them.

mod drain;
mod fleet;
mod outage;
mod peers;
mod regions;
mod takeover;
