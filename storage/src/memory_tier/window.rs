//! How many chunks of one object are loaded at once.

use crate::read_ahead::Sample;

/// How many chunks of an object a reader loads concurrently at first. The number adapts later, but it starts high,
/// because most layers are too small to wait for it to grow.
const FIRST: usize = 8;
const MOST: usize = 16;
/// Up to this many concurrent chunk loads are assumed not to compete for bandwidth: one waits for its response to begin
/// while the other transfers data.
const OVERLAPPING: usize = 2;

/// The number of chunks that one reader loads concurrently, similar to a TCP congestion window. It grows or shrinks by
/// one after each chunk. So a window of 8 can reach 16 or 1 within 8 chunks.
#[derive(Debug)]
pub(super) struct Window {
    size: usize,
    /// Bytes per second of a connection that competes with no other.
    speed_alone: f64,
}

impl Window {
    pub(super) fn new(speed_alone: f64) -> Self {
        Self { size: FIRST, speed_alone }
    }

    pub(super) fn size(&self) -> usize {
        self.size
    }

    pub(super) fn adapt(&mut self, Sample { took, unread, speed }: Sample) {
        if self.size <= OVERLAPPING {
            // With so few concurrent loads, `speed` is the speed of a connection that has the link to itself. The old
            // value is overwritten even if it was higher: the store may have slowed down, or the old value may come
            // from an initial burst.
            self.speed_alone = speed;
        }

        let is_reader_slow = unread > took;
        let is_link_full = speed <= self.speed_alone / 2.0;
        if is_reader_slow || is_link_full {
            self.size = (self.size - 1).max(1);
        } else {
            self.size = (self.size + 1).min(MOST);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The size after many ranges, if each connection has a speed of 10 and all together that of `link`.
    fn settled(first_speed: f64, link: f64, unread_ms: u64) -> usize {
        let mut window = Window::new(first_speed);
        for _ in 0..100 {
            let speed = (link / window.size() as f64).min(10.0);
            window.adapt(Sample { took: Duration::from_millis(100), unread: Duration::from_millis(unread_ms), speed });
        }
        window.size()
    }

    #[test]
    fn the_window_grows_only_while_the_reader_keeps_up_and_connections_gain_something() {
        assert_eq!(settled(10.0, 1000.0, 0), MOST);
        assert_eq!(settled(100.0, 1000.0, 0), MOST, "after a burst");
        assert!(settled(10.0, 10.0, 0) <= 2 * OVERLAPPING, "one connection fills the link");
        assert_eq!(settled(10.0, 1000.0, 500), 1, "a slow reader");
    }
}
