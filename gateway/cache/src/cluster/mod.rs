//! What a gateway does as a member of a cluster: it holds leases, exchanges reports with the others, and checks its clock.

pub mod clock_check;
pub mod keep_alive_reports;
pub mod leases;
