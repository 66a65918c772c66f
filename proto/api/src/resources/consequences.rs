//! What a change deletes or replaces, for the confirmations of commands and forms. Its risks are
//! [hazards](crate::hazard), which only the server finds.

use std::collections::HashSet;

use super::rule::Rule;
use super::upstream::FullUpstream;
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

    /// Whether an update with these fields gives `stored` an account that it did not have at this address.
    pub fn has_new_account(&self, stored: &FullUpstream) -> bool {
        let keeps_machine_identity = self.auth.auth.is_none() && stored.auth != AuthMethod::Password;
        self.changes_source(stored) && (self.has_account() || keeps_machine_identity)
    }

    /// Whether an update with these fields changes the address or the account of `stored`, which empties its cache. A new
    /// password alone does not.
    fn changes_source(&self, stored: &FullUpstream) -> bool {
        let url = self.common.connection.parsed_url().ok().flatten();
        let differs = |new: &Option<String>, old: &Option<String>| {
            new.as_deref().is_some_and(|new| new != old.as_deref().unwrap_or_default())
        };
        url.is_some_and(|url| url.as_str() != stored.common.url)
            || differs(&self.common.connection.username, &stored.common.username)
            || differs(&self.auth.auth_as, &stored.auth_as)
            || self.auth.auth.is_some_and(|method| method != stored.auth)
    }
}
