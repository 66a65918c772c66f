//! How many chunks of one object are loaded at once.

use crate::parallel_ranges::read_ahead::Sample;

/// Most layers end after a few rounds, so there is no time to begin with two.
const FIRST: usize = 8;
const MOST: usize = 16;
/// With this many, the next request is sent while the last one is answered.
const OVERLAPPING: usize = 2;

/// Changes by one with each range, so that it doubles or collapses in one round.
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
            // The source may have become slower, or its first bytes were a burst.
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
