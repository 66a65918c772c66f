//! Reports on cached images and past pulls.

mod adoption;
mod images;
mod pull_counts;
mod savings_and_faults;
mod storage;
