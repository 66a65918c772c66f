//! A shared memory budget for data that is read completely before it is used: manifests, lists and tokens from
//! upstreams, and request bodies from clients.
//!
//! One group or client may hold no more memory than is still free, and at most a quarter of the total. An upstream that
//! stalls its responses can therefore exhaust only its own group's share.
//!
//! Responses that clients have not read yet have a separate budget, in `http_server`.

use std::collections::HashMap;
use std::mem::discriminant;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use roadstead_proto::configuration::registry::GroupId;

use super::concurrency::ConcurrencyLimits;
use crate::headers::client_address::ClientNetwork;

/// Memory for all responses and requests that are being read.
const BUFFERS_MAX: usize = 128 * 1024 * 1024;
/// The most buffer memory that the upstreams of one group, or one client, may use.
const BUFFERS_OF_AN_OWNER_MAX: usize = 32 * 1024 * 1024;
/// The maximum memory for the request bodies of all unauthenticated clients together. The rest of the buffer memory
/// stays available for the responses of upstreams.
const BUFFERS_OF_BODIES_MAX: usize = 16 * 1024 * 1024;

const PENDING_BODIES_MAX: usize = 1024;
const PENDING_BODIES_OF_AN_OWNER_MAX: usize = 64;

/// The group or client whose share of the budget a buffer uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum BufferOwner {
    /// A group's share of the buffer memory. It is used for responses from the group's upstreams, and for the bodies of
    /// its management API requests.
    Group(GroupId),
    /// The share of the buffer memory for the request bodies of an unauthenticated client.
    Sender(ClientNetwork),
}

#[derive(Debug)]
pub struct BufferBudget {
    /// Bytes in use, by owner.
    used: Mutex<HashMap<BufferOwner, usize>>,
    /// Limits authenticated requests that wait for their body. Each of them keeps its headers in memory.
    pending_bodies: ConcurrencyLimits<BufferOwner>,
    /// Limits the requests of unauthenticated clients that wait for their body.
    pending_forms: ConcurrencyLimits<BufferOwner>,
}

impl Default for BufferBudget {
    fn default() -> Self {
        let limits = || ConcurrencyLimits::new(PENDING_BODIES_MAX, PENDING_BODIES_OF_AN_OWNER_MAX);
        Self { used: Mutex::default(), pending_bodies: limits(), pending_forms: limits() }
    }
}

/// A byte buffer whose capacity counts against a shared memory budget, until it is dropped or converted to `Bytes`.
#[derive(Debug)]
pub struct Buffer {
    buffers: Arc<BufferBudget>,
    owner: BufferOwner,
    bytes: Vec<u8>,
}

/// The budget has no memory left for this owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the memory for buffered responses is used up")]
pub struct BuffersFull;

impl BufferBudget {
    fn take(&self, owner: BufferOwner, bytes: usize) -> Result<(), BuffersFull> {
        let mut used = self.used.lock();
        let total = used.values().sum::<usize>();
        let of_owner = used.get(&owner).copied().unwrap_or_default();

        let free = match owner {
            BufferOwner::Group(_) => usize::MAX,
            BufferOwner::Sender(_) => {
                let same_kind = used.iter().filter(|(other, _)| discriminant(*other) == discriminant(&owner));
                BUFFERS_OF_BODIES_MAX.saturating_sub(same_kind.map(|(_, bytes)| bytes).sum::<usize>())
            }
        };
        let free = free.min(BUFFERS_MAX.saturating_sub(total));
        if of_owner + bytes > BUFFERS_OF_AN_OWNER_MAX.min(free) {
            return Err(BuffersFull);
        }

        used.insert(owner, of_owner + bytes);
        Ok(())
    }

    fn release(&self, owner: BufferOwner, bytes: usize) {
        let mut used = self.used.lock();
        if let Some(of_owner) = used.get_mut(&owner) {
            *of_owner = of_owner.saturating_sub(bytes);
            if *of_owner == 0 {
                used.remove(&owner);
            }
        }
    }
}

impl Buffer {
    pub fn new(buffers: &Arc<BufferBudget>, owner: BufferOwner) -> Self {
        Self { buffers: Arc::clone(buffers), owner, bytes: Vec::new() }
    }

    /// Returns the concurrency limit for requests whose body is still arriving, and the key under which this buffer's
    /// request counts in that limit.
    pub fn pending(&self) -> (ConcurrencyLimits<BufferOwner>, BufferOwner) {
        match self.owner {
            BufferOwner::Group(_) => (self.buffers.pending_bodies.clone(), self.owner),
            BufferOwner::Sender(_) => (self.buffers.pending_forms.clone(), self.owner),
        }
    }

    /// Length in bytes.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether nothing was appended.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Appends `chunk`.
    ///
    /// # Errors
    /// If the budget has no memory left.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), BuffersFull> {
        let needed = self.bytes.len() + chunk.len();
        let capacity = self.bytes.capacity();
        if needed > capacity {
            let grown = needed.max(capacity * 2);
            self.buffers.take(self.owner, grown - capacity)?;
            self.bytes.reserve_exact(grown - self.bytes.len());
        }

        self.bytes.extend_from_slice(chunk);
        Ok(())
    }

    /// Converts the buffer into bytes that no longer count against the budget.
    pub fn into_bytes(mut self) -> Bytes {
        let taken = self.bytes.capacity();
        let mut bytes = std::mem::take(&mut self.bytes);
        // The bytes may stay in a cache that counts only their length, so spare capacity is freed.
        bytes.shrink_to_fit();
        self.buffers.release(self.owner, taken);
        bytes.into()
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.buffers.release(self.owner, self.bytes.capacity());
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    #[test]
    fn one_group_leaves_memory_to_the_others() {
        let buffers = Arc::new(BufferBudget::default());
        let chunk = vec![0; 1024 * 1024];
        let fill = |owner| {
            let mut full = Vec::new();
            loop {
                let mut buffer = Buffer::new(&buffers, owner);
                if buffer.push(&chunk).is_err() {
                    return full;
                }
                full.push(buffer);
            }
        };

        let of_one = fill(BufferOwner::Group(GroupId(1)));
        assert_eq!(of_one.len() * chunk.len(), BUFFERS_OF_AN_OWNER_MAX);

        let others: Vec<_> = (2..7).map(|id| fill(BufferOwner::Group(GroupId(id)))).collect();
        assert!(others.iter().all(|buffers| !buffers.is_empty()), "each group gets some memory");
        drop(others);

        let client = |last: u16| BufferOwner::Sender(IpAddr::from([0x2001, 0xdb8, 0, last, 0, 0, 0, 1]).into());
        let of_clients: Vec<_> = (1..9).map(|last| fill(client(last))).collect();
        assert!(!fill(BufferOwner::Group(GroupId(2))).is_empty(), "clients leave memory to upstreams");

        drop(of_clients);
        drop(of_one);
        assert!(buffers.used.lock().is_empty());
    }

    #[test]
    fn unfinished_forms_of_many_addresses_leave_room_for_the_bodies_of_a_group() {
        let buffers = Arc::new(BufferBudget::default());
        let wait = |owner| Buffer::new(&buffers, owner).pending().0.try_take(&owner);
        let sender = |number: u32| BufferOwner::Sender(IpAddr::from(number.to_be_bytes()).into());
        let _forms: Vec<_> = (0..).map_while(|number| wait(sender(number))).collect();
        assert!(wait(BufferOwner::Group(GroupId(1))).is_some());
    }
}
