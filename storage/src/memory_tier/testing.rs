//! What only tests read from the memory tier.

use super::TieredStore;

impl TieredStore {
    /// The bytes of memory that the chunk cache and all reads in progress currently use.
    pub fn bytes_in_memory(&self) -> u64 {
        let loader = &self.loader;
        let budgets = [&loader.loads, &loader.read_ahead, &loader.reader_chunks, &loader.unsent_blocks];
        loader.memory.used() + budgets.iter().map(|budget| budget.used()).sum::<u64>()
    }
}
