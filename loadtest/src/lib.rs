//! The load driver: scenarios, and the client that pulls for them. The commands of the program are in `command/`.

pub mod driver;
pub mod puller;
