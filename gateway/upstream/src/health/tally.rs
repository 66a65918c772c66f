//! Counts failures in a row, so that one part of an upstream cannot make the whole look broken.

/// Counts up to `FULL` failures, of which at most `OF_A_PART` may come from the same part of the scope.
#[derive(Debug, Default)]
pub(super) struct Tally<const FULL: usize, const OF_A_PART: usize>(Vec<Option<u64>>);

impl<const FULL: usize, const OF_A_PART: usize> Tally<FULL, OF_A_PART> {
    /// Adds `count` failures in `part`. `None` stands for failures that concern the whole scope.
    pub(super) fn add(&mut self, part: Option<u64>, count: usize) {
        let earlier = self.0.iter().filter(|other| **other == part).count();
        let count = if part.is_some() { count.min(OF_A_PART - earlier) } else { count };
        self.0.resize(FULL.min(self.0.len() + count), part);
    }

    pub(super) fn fill(&mut self) {
        self.add(None, FULL);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() == FULL
    }
}
