//! What a change deletes or replaces, for the confirmations of commands and forms. Its risks are
//! [hazards](crate::hazard), which only the server finds.

use std::collections::HashSet;

use super::rule::Rule;
use super::upstream_auth::AuthMethod;
use super::upstream_spec::UpstreamSpec;

/// The sentence for a change that empties the cache of an upstream.
pub fn cache_is_lost(upstream: &str) -> String {
    format!("The cached images of `{upstream}` are deleted, including those that the upstream no longer has.")
}

/// One sentence for each rule that is deleted if the list `new` replaces `stored`. A changed reason does not count.
pub fn deleted_rules(stored: &[Rule], new: &[Rule]) -> Vec<String> {
    let kept: HashSet<_> = new.iter().map(Rule::to_string).collect();
    let deleted = stored.iter().map(Rule::to_string).filter(|rule| !kept.contains(rule));
    deleted.map(|rule| format!("The rule `{rule}` is deleted.")).collect()
}

impl UpstreamSpec {
    /// Whether these fields name an account, or select the identity of the machine.
    pub fn has_account(&self) -> bool {
        self.common.connection.username.as_ref().is_some_and(|name| !name.is_empty())
            || self.auth.auth.is_some_and(|method| method != AuthMethod::Password)
            || self.auth.auth_file.as_ref().is_some_and(|file| !file.is_empty())
    }
}
