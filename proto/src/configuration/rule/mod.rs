//! Rules: which images may be pulled, and which image a name stands for.
//!
//! The rules of an upstream select the upstreams that are asked ([`UpstreamPolicy`]). The rules of a registry decide
//! what a client gets ([`ImageRules`]).
//!
//! # Which rule decides
//!
//! The most specific matching rule, so that two people who add rules need not agree on an order. Criteria in this
//! order; the first difference decides:
//! 1. the image pattern: more literal characters, then fewer `**`, then fewer `*`
//!    ([`Specificity`](crate::image::pattern::Specificity));
//! 2. the tag: a single tag, before a tag pattern (compared as under 1), before no tag;
//! 3. a rule for some teams before a rule for all;
//! 4. the later `from`, so that a rule can take the place of another one on a date;
//! 5. `deny`, then `replace`, then `allow`;
//! 6. the order of the rules.
//!
//! # Digests
//!
//! A digest has no tag. A rule without a tag applies to digests too. A rule for tags that *allows* also allows the
//! digests of its images: a client that received the manifest of a tag continues by digest, for its platform and its
//! layers. A rule for tags that *denies* does not apply to digests: an allowed tag may have the same content.

mod definition;
mod image_rules;
mod patterns;
mod registry_rules;
mod text;
mod upstream_policy;

pub use definition::{Effect, Note, NoteError, Rule, RuleFields, RulesError};
pub use image_rules::{Choice, Held, ImageRules};
pub use patterns::{ImagePattern, OwnedImages, OwnedImagesError, TagPattern, TeamPattern};
pub use registry_rules::{Notice, RegistryRule, RegistryRules};
pub use text::{RuleTextError, duration_text, time_text};
pub use upstream_policy::{RuleVerdict, Rules, UpstreamPolicy};
