//! Reports on past pulls: the adoption of hardened images, and what a rule would have refused.
//!
//! Nothing is stored for these reports, and pulls do no work for them. A report reads the statistics by image, one query per week, and
//! compares them with the current settings and with lists of tags in memory. A new mark or exception therefore applies to past weeks
//! too.

mod closest_tag;
mod counterparts;
pub(crate) mod report;
pub(crate) mod rule_trial;
pub(crate) mod rules;
pub mod tag_lists;
pub(crate) mod weeks;
mod work_limit;
