//! Expires tokens and redirect addresses while a body is being sent.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::plan::Plan;
use crate::registry::requests::token::IssuedTokens;

/// What expires after how many bytes of one body, earliest first.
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
    /// For an answer that is neither a manifest nor a blob.
    pub(crate) fn never() -> Self {
        Self::default()
    }

    /// For a manifest or blob. What is planned for byte 0 expires at once.
    pub(crate) fn planned(plan: &Plan, tokens: &Arc<IssuedTokens>, signature: &Arc<AtomicU64>) -> Self {
        let tokens = plan.expire_tokens.map(|after| (after, Expiring::Tokens(Arc::clone(tokens))));
        let redirects = plan.expire_redirects.map(|after| (after, Expiring::Redirects(Arc::clone(signature))));
        let mut due: Vec<_> = tokens.into_iter().chain(redirects).collect();
        due.sort_by_key(|(after, _)| *after);
        let mut expiry = Self { due: due.into() };
        expiry.sent(0);
        expiry
    }

    /// How many bytes may be sent before something expires.
    pub(crate) fn until_next(&self, sent: u64) -> u64 {
        self.due.front().map_or(u64::MAX, |(after, _)| after.saturating_sub(sent).max(1))
    }

    /// Expires what is due after this total number of bytes.
    pub(crate) fn sent(&mut self, sent: u64) {
        while self.due.front().is_some_and(|(after, _)| *after <= sent) {
            match self.due.pop_front() {
                Some((_, Expiring::Tokens(tokens))) => tokens.revoke_all(),
                Some((_, Expiring::Redirects(signature))) => drop(signature.fetch_add(1, Ordering::Relaxed)),
                None => {}
            }
        }
    }
}
