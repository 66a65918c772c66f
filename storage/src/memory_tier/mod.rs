//! The memory tier, which caches chunks of the slow tier (a directory or a bucket), and the memory limits of readers.
//!
//! # The path of a read
//!
//! A read asks these questions from top to bottom, and follows the first "yes".
//!
//! ```text
//! is the chunk in memory? ─────────yes──► return its blocks: no copy, no system call
//!        │ no
//! is the memory full, and the block in a verified file? ──yes──► read it from there
//!        │ no
//! space in memory, or in the budget `reader_chunks`? ──yes──► load the chunk, once for all concurrent readers
//!        │ no                                                   admitted → the memory tier holds it
//!        ▼                                                      rejected → the reader holds it, charged to `reader_chunks`
//! read and verify one block, and start again for the next one
//! ```
//!
//! # Memory limits
//!
//! All memory of a read comes from one of five budgets. No read waits for a budget while it holds another one across a
//! returned item. So a reader with a stalled client can slow others down, but never block them:
//!
//! | budget | used for | held | if it is used up |
//! |---|---|---|---|
//! | memory (`memory_bytes`) | chunks that moka keeps | until evicted | see `reader_chunks` |
//! | `loads` | a chunk or block that is being read | during the read, which no client can delay | wait, in order of arrival |
//! | `read_ahead` | a chunk that is loaded before it is needed | until the reader reaches it, at most two seconds; then as `reader_chunks`, if that is used up | fewer are loaded at once |
//! | `reader_chunks` | a chunk that the memory tier did not admit | until the reader has passed it | blocks instead of chunks |
//! | `unsent_blocks` | a block that was returned to a consumer | until its last byte is dropped | copies of 32 KiB instead of blocks |
//!
//! The last four share `reader_bytes`. The sum of all five is the configured limit, whatever the number
//! of readers. Beyond it, each reader has at most the small copies that its consumer keeps.
//!
//! Blocks have their own allocations because a consumer that is blocked on its socket keeps the returned bytes in
//! memory. Otherwise five hundred such consumers would keep five hundred chunks, 2 GiB.

mod admission;
mod loader;
mod range_reader;
mod store;
#[cfg(any(test, feature = "test-util"))]
mod testing;
mod window;

pub use store::{ReadMemory, TieredStore};
