//! Reports on cached images and past pulls.

mod adoption;
mod images;
mod pull_counts;
mod pull_outcomes;
mod storage;
mod traffic;
