//! Computes when each pull of a load test starts, and which image it pulls. Both depend only on the pull's sequence
//! number. So the load-generating machines need no coordination, and every tested server gets the same pulls.

use std::time::Duration;

use roadstead_synthetic::content::mix;

/// When pull number `pull` is due, counted from the start of a load with a fixed rate. The rate rises linearly from
/// zero during `ramp`.
pub(super) fn due(pull: u64, rate: f64, ramp: Duration) -> Duration {
    let (at_full_rate, ramp) = (pull as f64 / rate, ramp.as_secs_f64());
    Duration::from_secs_f64(if at_full_rate < ramp / 2.0 {
        (2.0 * ramp * at_full_rate).sqrt()
    } else {
        at_full_rate + ramp / 2.0
    })
}

/// A pseudo-random number in `0.0..1.0` that depends only on `pull`.
pub(super) fn chance(pull: u64) -> f64 {
    (mix(pull.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15)) >> 11) as f64 / (1_u64 << 53) as f64
}

/// Zipf's law: the image of rank `k` has the weight `1 / k^exponent`.
#[derive(Debug)]
pub(super) struct Popularity {
    cumulative: Vec<f64>,
}

impl Popularity {
    pub(super) fn new(images: usize, exponent: f64) -> Self {
        let add = |sum: &mut f64, rank: usize| {
            *sum += (rank as f64).powf(-exponent);
            Some(*sum)
        };
        Self { cumulative: (1..=images).scan(0.0, add).collect() }
    }

    pub(super) fn image(&self, pull: u64) -> usize {
        let drawn = chance(pull) * self.cumulative.last().unwrap_or(&0.0);
        self.cumulative.partition_point(|sum| *sum < drawn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ramp_has_half_the_pulls_of_the_full_rate() {
        let seconds = [0, 25, 100, 110].map(|pull| due(pull, 10.0, Duration::from_secs(20)).as_secs_f64());
        assert_eq!(seconds, [0.0, 10.0, 20.0, 21.0]);
    }

    #[test]
    fn the_second_image_is_half_as_popular_as_the_first() {
        let popularity = Popularity::new(3, 1.0);
        let mut pulls = [0.0_f64; 3];
        for pull in 0..110_000 {
            pulls[popularity.image(pull)] += 1.0;
        }
        assert_eq!(pulls.map(|pulls| (pulls / 2000.0).round()), [30.0, 15.0, 10.0]);
    }
}
