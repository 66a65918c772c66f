//! Files on a local disk: temporary ones, verified ones, the certificate authorities, the free space, and stalls.

pub mod ca_file;
pub mod disk;
pub mod free_space;
pub mod temp_file;
pub mod verified_files;
