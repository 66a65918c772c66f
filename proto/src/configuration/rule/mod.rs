//! Rules: which images may be pulled, and which image a name stands for.
//!
//! The rules of an upstream select the upstreams that are asked ([`UpstreamPolicy`]). The rules of a group decide
//! what a client gets ([`ImageRules`](crate::policy::ImageRules)). They are matched against full names, such as `docker.io/library/python`.
//!
//! # Which rule decides
//!
//! The most specific matching rule decides, so two people who add rules need not agree on an order. Rules are compared
//! by these criteria, and the first difference settles it:
//! 1. the image pattern: more literal characters, then fewer `**`, then fewer `*`
//!    ([`Specificity`](crate::image::pattern::Specificity));
//! 2. the tag: a single tag, before a tag pattern (compared as under 1), before no tag;
//! 3. a rule for some teams before a rule for all;
//! 4. a rule for one registry before a rule for all;
//! 5. a rule with an end date before a rule without one;
//! 6. the later `from`, so that a rule can take the place of another one on a date;
//! 7. `deny`, then `replace`, then `allow`;
//! 8. the order of the rules.
//!
//! # Digests
//!
//! A request by digest names no tag, so rules without a tag pattern apply to it. An `allow` rule with a tag pattern
//! applies too, because a client that pulls a tag then requests the platform manifest and the layers by digest. A
//! `deny` rule with a tag pattern does not apply, because an allowed tag may have the same content.
//! A `replace` rule never applies to a request by digest.

mod definition;
mod group_rules;
mod index;
mod patterns;
mod precedence;
mod text;
mod upstream_policy;

pub use super::check_name::CheckName;
pub use definition::{Effect, Rule, RuleError, RuleFields, RulesError};
pub use group_rules::{GroupRule, GroupRules, Notice, at_hub};
pub(crate) use index::SelectedTeams;
pub use patterns::{ImagePattern, OwnedImages, OwnedImagesError, TagPattern};
pub(crate) use precedence::precedence;
pub use text::{RuleTextError, duration_text, time_text};
pub use upstream_policy::{FilterDecision, Rules, UpstreamPolicy};
