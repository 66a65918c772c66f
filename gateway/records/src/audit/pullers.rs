//! Decides who has pulled within a period.
//!
//! The metadata has only the first and the last pull of each row. If these lie before and after the period, only the audit
//! log knows whether there was another one between them.

use std::collections::HashMap;
use std::ops::Range;

use roadstead_access::authentication::identity_providers::external_identity::job_account;
use roadstead_api::{AuditEvent, EventKind, Record};
use roadstead_proto::records::statistics::{PullerKey, PullerRow, UNKNOWN_DIGEST, account_label};
use roadstead_proto::time::Timestamp;

use super::record::{MERGE_FOR, SEVERAL};

/// The rows with pulls before and after a period, for which none within it has been found yet.
pub struct UnconfirmedPullers {
    period: Range<Timestamp>,
    /// By group and account.
    rows: HashMap<(u64, String), Vec<PullerKey>>,
    /// Whether the log lacks records or details that could have confirmed one of the rows.
    pub is_log_incomplete: bool,
}

impl UnconfirmedPullers {
    pub fn new<'a>(rows: impl Iterator<Item = &'a PullerRow>, period: Range<Timestamp>) -> Self {
        let mut unconfirmed = HashMap::<_, Vec<_>>::new();
        for PullerRow { key, counts } in rows {
            if counts.first_pulled_at < Some(period.start) && counts.last_pulled_at >= Some(period.end) {
                unconfirmed.entry((key.group.0, key.account.clone())).or_default().push(key.clone());
            }
        }
        Self { period, rows: unconfirmed, is_log_incomplete: false }
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn contains(&self, key: &PullerKey) -> bool {
        self.rows.get(&(key.group.0, key.account.clone())).is_some_and(|keys| keys.contains(key))
    }

    /// The period whose events [`Self::confirm`] needs. A merged record that begins earlier may reach into the period.
    pub fn searched_period(&self) -> Range<Timestamp> {
        self.period.start.before(MERGE_FOR)..self.period.end
    }

    /// Removes the rows to which `event` has added a request within the period.
    pub fn confirm(&mut self, event: &AuditEvent) {
        self.is_log_incomplete |= event.kind == EventKind::Gap;

        for record in event.records.iter().filter(|record| record.time() >= Some(self.period.start)) {
            let (Some(pull), Some(group)) = (record.pull(), record.group_id) else { continue };
            let client = (group, account(record));
            // The requests of all anonymous clients can share such a record.
            self.is_log_incomplete |= pull.image == SEVERAL;

            let Some(keys) = self.rows.get_mut(&client) else { continue };
            self.is_log_incomplete |= pull.reference == SEVERAL;
            keys.retain(|key| {
                let digest = key.digest.to_string();
                let is_named = match &key.tag {
                    Some(tag) => tag.as_str() == pull.reference,
                    None => digest == pull.reference || key.digest == UNKNOWN_DIGEST,
                };
                let has_outcome = if key.is_direct() {
                    pull.is_direct()
                } else if key.is_refusal() {
                    pull.status >= 400
                } else {
                    pull.status < 400 && pull.digest == Some(digest)
                };
                !(key.repository.as_str() == pull.image && is_named && has_outcome)
            });
            if keys.is_empty() {
                self.rows.remove(&client);
            }
        }
    }
}

/// The account under which the statistics count a request.
fn account(record: &Record) -> String {
    let principal = &record.principal;
    let name = match principal.kind.as_str() {
        "anonymous" => record.client().unwrap_or_default(),
        "job" => job_account(&principal.name),
        _ => principal.subject.as_ref().unwrap_or(&principal.name),
    };
    account_label(&principal.kind, name)
}
