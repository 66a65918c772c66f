//! A budget of bytes that are taken and returned.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Bytes are counted in these units, because a semaphore counts in 32 bits.
const UNIT: u64 = 1024;

#[derive(Debug, Clone)]
pub(crate) struct ReadBudget {
    units: Arc<Semaphore>,
    total: u32,
}

/// Bytes taken from a budget. Returned when dropped.
#[derive(Debug)]
pub(crate) struct ReadBudgetShare {
    _units: OwnedSemaphorePermit,
}

impl ReadBudget {
    pub(crate) fn new(bytes: u64) -> Self {
        let total = u32::try_from(bytes / UNIT).unwrap_or(u32::MAX);
        Self { units: Arc::new(Semaphore::new(total as usize)), total }
    }

    /// Takes `bytes`, or returns `None` if they are not available now.
    pub(crate) fn try_take(&self, bytes: u64) -> Option<ReadBudgetShare> {
        let units = u32::try_from(bytes.div_ceil(UNIT)).ok()?;
        Arc::clone(&self.units).try_acquire_many_owned(units).ok().map(|units| ReadBudgetShare { _units: units })
    }

    /// Waits for `bytes`, in order of arrival. A request for more than the whole budget gets the whole budget.
    pub(crate) async fn take(&self, bytes: u64) -> Option<ReadBudgetShare> {
        let units = u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX).min(self.total);
        // The semaphore is never closed, so this always returns a share. If it did not, the read would continue without
        // a limit.
        Arc::clone(&self.units).acquire_many_owned(units).await.ok().map(|units| ReadBudgetShare { _units: units })
    }

    /// Number of bytes taken.
    pub(crate) fn used(&self) -> u64 {
        u64::from(self.total).saturating_sub(self.units.available_permits() as u64) * UNIT
    }
}
