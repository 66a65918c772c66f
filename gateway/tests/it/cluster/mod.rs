//! Several gateways, and the metadata between them.

mod confirmation;
mod drain;
mod fleet;
mod outage;
mod peers;
mod regions;
mod takeover;
