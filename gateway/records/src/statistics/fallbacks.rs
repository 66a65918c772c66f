//! Remembers which clients may fall back to the origin, so that a new rule warns about mirrors only if that matters.
//!
//! The metadata does not record how a client was configured. A gateway knows only the requests that it has handled since
//! its start, so it must assume a fallback for any other client.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::time::{DAY, Timestamp};

/// The most accounts that are remembered for a group, some 150 bytes each.
const ACCOUNTS_MAX: usize = 10_000;
/// How long after its last request with a fallback an account must pull without one to count as reconfigured. Its next
/// request proves nothing, because differently configured runners can share a token.
const RECONFIGURED_AFTER: Duration = DAY;

/// What this gateway has seen of the clients' fallbacks.
#[derive(Default)]
pub struct Fallbacks(Mutex<HashMap<GroupId, GroupFallbacks>>);

#[derive(Default)]
struct GroupFallbacks {
    /// For each account, the time of its last request with a fallback. `None` if it has no fallback.
    accounts: HashMap<String, Option<Timestamp>>,
    /// The same for all accounts beyond [`ACCOUNTS_MAX`].
    others: Option<Timestamp>,
}

impl Fallbacks {
    pub(super) fn observe(&self, group: GroupId, account: String, at: Timestamp, may_fall_back: bool) {
        let mut groups = self.0.lock();
        let GroupFallbacks { accounts, others } = groups.entry(group).or_default();
        if accounts.len() >= ACCOUNTS_MAX && !accounts.contains_key(&account) {
            if may_fall_back {
                *others = Some(at);
            }
            return;
        }

        let last_fallback = accounts.entry(account).or_default();
        if may_fall_back {
            *last_fallback = Some(at);
        } else if last_fallback.is_some_and(|last| at.since(last) >= RECONFIGURED_AFTER) {
            *last_fallback = None;
        }
    }

    /// Whether this gateway has seen any client of the group, or of any group.
    pub fn has_clients(&self, group: Option<GroupId>) -> bool {
        self.0.lock().keys().any(|id| group.is_none_or(|group| group == *id))
    }

    /// Whether this gateway has seen the account pull, and it has no fallback.
    pub fn is_ruled_out(&self, group: GroupId, account: &str) -> bool {
        self.0.lock().get(&group).and_then(|seen| seen.accounts.get(account)) == Some(&None)
    }

    /// Whether a client that may still have a fallback has pulled from the group, or from any group, since that time.
    pub fn is_seen_since(&self, group: Option<GroupId>, since: Timestamp) -> bool {
        let groups = self.0.lock();
        let mut selected = groups.iter().filter(|(id, _)| group.is_none_or(|group| group == **id));
        selected.any(|(_, seen)| seen.accounts.values().chain([&seen.others]).any(|last| *last >= Some(since)))
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::time::HOUR;

    use super::*;

    const GROUP: GroupId = GroupId(1);
    const START: Timestamp = Timestamp(0);

    #[test]
    fn a_shared_token_counts_as_reconfigured_after_a_day() {
        let fallbacks = Fallbacks::default();
        fallbacks.observe(GROUP, "token:ci".to_owned(), START, true);

        fallbacks.observe(GROUP, "token:ci".to_owned(), START.after(HOUR), false);
        assert!(!fallbacks.is_ruled_out(GROUP, "token:ci"));
        assert!(fallbacks.is_seen_since(Some(GROUP), START));

        fallbacks.observe(GROUP, "token:ci".to_owned(), START.after(DAY), false);
        assert!(fallbacks.is_ruled_out(GROUP, "token:ci"));
        assert!(!fallbacks.is_seen_since(Some(GROUP), START));
    }

    #[test]
    fn a_fallback_beyond_the_limit_counts_for_its_group_and_period() {
        let fallbacks = Fallbacks::default();
        for number in 0..ACCOUNTS_MAX {
            fallbacks.observe(GROUP, format!("job:{number}"), START, false);
        }

        fallbacks.observe(GROUP, "anonymous".to_owned(), START, true);

        assert!(fallbacks.is_seen_since(Some(GROUP), START));
        assert!(!fallbacks.is_seen_since(Some(GROUP), START.after(HOUR)));
        assert!(!fallbacks.is_seen_since(Some(GroupId(2)), START));
    }
}
