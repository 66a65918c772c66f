//! Files on a local disk: temporary ones, verified ones, the certificate authorities, and the free space.

pub mod ca_file;
pub mod free_space;
pub mod temp_file;
pub mod verified_files;
