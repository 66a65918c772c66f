//! The global allocator. Every allocation runs through code of the crate that declares it, and the release profile does not optimise
//! the crate of the program.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
