//! The sessions that were signed out at this gateway. A copy of their cookie is refused.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};

use roadstead_gateway::api::Caller;

use crate::sealed_cookie::CookieId;

/// Above it, the caller whose sessions expire first is forgotten. Only admins and identity providers create callers.
const CALLERS_MAX: usize = 10_000;
const SESSIONS_OF_A_CALLER_MAX: usize = 32;

/// The ID of a token, and the name of a token or a person.
type CallerKey = (Option<u64>, String);

/// Each caller has a limit of its own, so that it cannot displace the entries of others.
#[derive(Default)]
pub struct SignedOut(Mutex<HashMap<CallerKey, EndedSessions>>);

#[derive(Default)]
struct EndedSessions {
    ids: BTreeSet<CookieId>,
    /// The last session that did not fit. All older sessions of the caller count as ended too.
    up_to: Option<CookieId>,
}

impl SignedOut {
    pub fn add(&self, caller: &Caller, session: CookieId) {
        let mut callers = self.lock();
        let key = key(caller);
        if callers.len() >= CALLERS_MAX
            && !callers.contains_key(&key)
            && let Some(oldest) = callers.iter().min_by_key(|(_, ended)| ended.ids.last()).map(|(key, _)| key.clone())
        {
            callers.remove(&oldest);
        }
        let ended = callers.entry(key).or_default();
        ended.ids.insert(session);
        if ended.ids.len() > SESSIONS_OF_A_CALLER_MAX {
            ended.up_to = ended.up_to.max(ended.ids.pop_first());
        }
    }

    pub fn contains(&self, caller: &Caller, session: CookieId) -> bool {
        self.lock().get(&key(caller)).is_some_and(|ended| ended.ids.contains(&session) || Some(session) <= ended.up_to)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<CallerKey, EndedSessions>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key(caller: &Caller) -> CallerKey {
    (caller.token_id, caller.name.clone())
}

#[cfg(test)]
mod tests {
    use roadstead_gateway::api::Role;
    use roadstead_proto::domain::time::Timestamp;

    use super::*;

    fn person(name: &str) -> Caller {
        let kind = "person".to_owned();
        Caller { kind, name: name.to_owned(), token_id: None, group_id: 1, role: Role::Reader, expires_at: None }
    }

    fn session(ends_at: u64) -> CookieId {
        CookieId { ends_at: Timestamp(ends_at), nonce: [0; 12] }
    }

    #[test]
    fn many_sign_outs_revive_no_session_and_end_none_of_another_caller() {
        let (signed_out, ada, eve) = (SignedOut::default(), person("ada"), person("eve"));
        signed_out.add(&ada, session(2));
        (3..1000).for_each(|end| signed_out.add(&eve, session(end)));

        assert!(signed_out.contains(&ada, session(2)) && !signed_out.contains(&ada, session(1)));
        assert!((3..1000).all(|end| signed_out.contains(&eve, session(end))));
        assert!(!signed_out.contains(&eve, session(1000)));
        assert_eq!(signed_out.lock()[&key(&eve)].ids.len(), SESSIONS_OF_A_CALLER_MAX);
    }
}
