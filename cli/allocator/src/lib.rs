//! The global allocator.
//!
//! Every allocation runs through code that is compiled in the crate that declares the allocator. Release builds do not
//! optimise the binary's own crate, so the allocator is declared in this separate crate, which is optimised.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
