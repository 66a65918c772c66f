//! The report on how many pulls use hardened (security-minimised) images, and which images could be replaced by them.
//!
//! Nothing is stored for this report, and pulls do no work for it. The report reads the statistics by image, week by
//! week, and compares them with the current settings and with tag lists in memory. Marking an upstream as hardened,
//! or configuring a replacement, therefore also changes the results for past weeks.

mod closest_tag;
mod counterparts;
pub(crate) mod report;
pub(crate) mod rules;
pub mod tag_lists;
pub(crate) mod weeks;
pub(crate) mod work_limit;
