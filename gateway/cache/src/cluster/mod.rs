//! What a gateway does as a member of a cluster: it holds download leases, exchanges status reports with the other
//! gateways, and checks its clock.

pub mod clock_check;
pub mod keep_alive_reports;
pub mod session;
