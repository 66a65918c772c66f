//! A memory budget: reads reserve bytes from it, and return them when they are done.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The number of bytes that one semaphore permit stands for. It is more than one, because permits are acquired as a
/// `u32`.
const UNIT: u64 = 1024;

#[derive(Debug, Clone)]
pub struct ReadBudget {
    units: Arc<Semaphore>,
    total: u32,
}

/// Bytes taken from a budget. Returned when dropped.
#[derive(Debug)]
pub struct ReadBudgetShare {
    _units: OwnedSemaphorePermit,
}

impl ReadBudget {
    pub fn new(bytes: u64) -> Self {
        let total = u32::try_from(bytes / UNIT).unwrap_or(u32::MAX);
        Self { units: Arc::new(Semaphore::new(total as usize)), total }
    }

    /// Takes `bytes`, or returns `None` if they are not available now.
    pub fn try_take(&self, bytes: u64) -> Option<ReadBudgetShare> {
        let units = u32::try_from(bytes.div_ceil(UNIT)).ok()?;
        Arc::clone(&self.units).try_acquire_many_owned(units).ok().map(|units| ReadBudgetShare { _units: units })
    }

    /// Waits for `bytes`, in order of arrival. A request for more than the whole budget gets the whole budget.
    pub async fn take(&self, bytes: u64) -> Option<ReadBudgetShare> {
        let units = u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX).min(self.total);
        // The semaphore is never closed, so this always returns a share. If it did not, the read would continue without
        // a limit.
        Arc::clone(&self.units).acquire_many_owned(units).await.ok().map(|units| ReadBudgetShare { _units: units })
    }

    pub fn is_half_free(&self) -> bool {
        self.units.available_permits() >= self.total as usize / 2
    }

    /// Number of bytes taken.
    pub fn used(&self) -> u64 {
        u64::from(self.total).saturating_sub(self.units.available_permits() as u64) * UNIT
    }
}
