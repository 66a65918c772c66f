//! The global allocator. It has a crate of its own because every allocation runs through code of the crate that
//! declares it, and the release profile does not optimise the crate of the binary.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
