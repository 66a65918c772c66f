//! Expires tokens and redirect URLs in the middle of a response body, as an injected fault.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::registry::faults::plan::Plan;
use crate::registry::requests::token::IssuedTokens;

/// An injected fault can expire all tokens or all redirect URLs in the middle of a response body. This holds the byte
/// offsets at which that happens, earliest first.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    due: VecDeque<(u64, Expiring)>,
}

#[derive(Debug)]
enum Expiring {
    Tokens(Arc<IssuedTokens>),
    Redirects(Arc<AtomicU64>),
}

impl Expiry {
    /// Collects the token and redirect expiries that the faults in `plan` request for one response body. An expiry at
    /// byte 0 takes effect at once.
    pub(crate) fn planned(plan: &Plan, tokens: &Arc<IssuedTokens>, signature: &Arc<AtomicU64>) -> Self {
        let tokens = plan.expire_tokens.map(|after| (after, Expiring::Tokens(Arc::clone(tokens))));
        let redirects = plan.expire_redirects.map(|after| (after, Expiring::Redirects(Arc::clone(signature))));
        let mut due: Vec<_> = tokens.into_iter().chain(redirects).collect();
        due.sort_by_key(|(after, _)| *after);

        let mut expiry = Self { due: due.into() };
        expiry.sent(0);
        expiry
    }

    /// How many more bytes of the body may be sent before the next expiry of tokens or redirect URLs is due.
    pub(crate) fn until_next(&self, sent: u64) -> u64 {
        self.due.front().map_or(u64::MAX, |(after, _)| after.saturating_sub(sent).max(1))
    }

    /// Expires the tokens or redirect URLs that are due once `sent` bytes of the body have been sent.
    pub(crate) fn sent(&mut self, sent: u64) {
        while let Some((_, expiring)) = self.due.pop_front_if(|(after, _)| *after <= sent) {
            match expiring {
                Expiring::Tokens(tokens) => tokens.revoke_all(),
                Expiring::Redirects(signature) => {
                    signature.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }
}
