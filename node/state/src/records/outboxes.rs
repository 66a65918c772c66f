//! The outbox of each webhook, and the record of the events that it has been told about.
//!
//! Notices that arrive close together share a message. Each message is retried on its own, and one that the receiver
//! rejects is split, because chat services limit the length of a message in different ways.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::row::LastUse;
use roadstead_proto::records::notices::{
    AddNotices, DeliveryState, DeliveryStep, LINES_MAX, NewNotice, NoticeKey, NoticeKeys, Outbox, OutboxMessage,
    Outboxes, OutboxesQuery, RETRY_MAX,
};
use roadstead_proto::time::Timestamp;

use crate::rows::{Rows, RowsError};
use crate::table::{ANNOUNCED_EVENTS, AnnouncedKey, OUTBOXES};
use crate::{ApplyError, Context};

/// How long the first notice of a message waits for others.
const BATCH_WAIT: Duration = Duration::from_secs(30);
const URGENT_BATCH_WAIT: Duration = Duration::from_secs(5);
/// The pause after a first failure. It doubles with each further one.
const FIRST_RETRY: Duration = Duration::from_secs(30);
/// How long a message is retried.
const RETRIED_FOR: Duration = Duration::from_hours(3 * 24);
const URGENT_RETRIED_FOR: Duration = Duration::from_hours(30 * 24);
/// No message is given up after fewer attempts, even if a clock has jumped ahead.
const ATTEMPTS_MIN: u32 = 5;

/// The outboxes of one group that a command or query has loaded. `None` stands for a webhook that does not exist.
struct LoadedOutboxes {
    group: GroupId,
    by_webhook: BTreeMap<String, Option<Outbox>>,
}

impl LoadedOutboxes {
    fn new(group: GroupId) -> Self {
        Self { group, by_webhook: BTreeMap::new() }
    }

    /// The outbox for a notice, if its webhook exists, has not had the notice and has room for it.
    fn accepting(&mut self, rows: &dyn Rows, key: &NoticeKey) -> Result<Option<&mut Outbox>, RowsError> {
        let outbox = match self.by_webhook.entry(key.webhook.clone()) {
            Entry::Occupied(loaded) => loaded.into_mut(),
            Entry::Vacant(slot) => slot.insert(OUTBOXES.get(rows, (self.group, &key.webhook))?),
        };
        let Some(outbox) = outbox else { return Ok(None) };

        let is_announced = ANNOUNCED_EVENTS.contains(rows, announced_key(self.group, outbox, key.event))?;
        Ok((!is_announced && outbox.has_room(key.is_urgent)).then_some(outbox))
    }
}

fn announced_key(group: GroupId, outbox: &Outbox, event: u64) -> AnnouncedKey {
    AnnouncedKey { group, webhook: outbox.webhook.clone(), created_at: outbox.created_at, event }
}

pub(crate) fn search(rows: &dyn Rows, query: &OutboxesQuery) -> Result<Outboxes, RowsError> {
    if let Some(webhook) = &query.webhook {
        let outbox = OUTBOXES.get(rows, (query.group, webhook))?;
        return Ok(Outboxes { outboxes: Vec::from_iter(outbox) });
    }

    let mut outboxes = OUTBOXES.values(rows, (query.group,))?;
    for message in outboxes.iter_mut().flat_map(|outbox| &mut outbox.messages) {
        message.notices.fill(String::new());
    }
    Ok(Outboxes { outboxes })
}

pub(crate) fn new_notices(rows: &dyn Rows, query: &NoticeKeys) -> Result<NoticeKeys, RowsError> {
    let mut outboxes = LoadedOutboxes::new(query.group);
    let mut keys = Vec::new();
    for key in &query.keys {
        if outboxes.accepting(rows, key)?.is_some() {
            keys.push(key.clone());
        }
    }
    Ok(NoticeKeys { group: query.group, keys })
}

pub(crate) fn add(
    context: &mut Context<'_>,
    AddNotices { group, notices }: &AddNotices,
) -> Result<Outcome, ApplyError> {
    let now = context.counters.now;
    let mut outboxes = LoadedOutboxes::new(*group);

    for NewNotice { key, json, remembered } in notices {
        let Some(outbox) = outboxes.accepting(context.rows, key)? else { continue };
        append(outbox, json.clone(), key.is_urgent, now);

        let expiry = LastUse { at: now.after(*remembered) };
        ANNOUNCED_EVENTS.put(context.rows, announced_key(*group, outbox, key.event), &expiry)?;
    }

    for outbox in outboxes.by_webhook.values().flatten() {
        OUTBOXES.put(context.rows, (*group, &outbox.webhook), outbox)?;
    }
    Ok(Outcome::Done)
}

/// Adds a notice to the message that is still collecting, or starts one. The text of a message names every recall.
fn append(outbox: &mut Outbox, notice: String, is_urgent: bool, now: Timestamp) {
    let is_collecting = |message: &&mut OutboxMessage| {
        let has_room = !is_urgent || message.notices.len() < LINES_MAX;
        message.is_urgent == is_urgent && message.attempts == 0 && now < message.send_at && has_room
    };
    if let Some(message) = outbox.messages.iter_mut().find(is_collecting) {
        message.notices.push(notice);
        return;
    }

    outbox.last_number += 1;
    outbox.messages.push(OutboxMessage {
        number: outbox.last_number,
        notices: vec![notice],
        is_urgent,
        created_at: now,
        send_at: now.after(if is_urgent { URGENT_BATCH_WAIT } else { BATCH_WAIT }),
        attempts: 0,
    });
}

pub(crate) fn record_delivery(context: &mut Context<'_>, step: &DeliveryStep) -> Result<Outcome, ApplyError> {
    let now = context.counters.now;
    let key = (step.group, &step.webhook);
    let mut outbox = OUTBOXES.get(context.rows, key)?.ok_or(Refusal::Changed)?;

    if step.state == DeliveryState::Tested {
        // A receiver that accepts the test may still reject the messages that are waiting.
        if step.error.is_some() || outbox.messages.is_empty() {
            outbox.error.clone_from(&step.error);
        }
        OUTBOXES.put(context.rows, key, &outbox)?;
        return Ok(Outcome::Done);
    }

    let is_unchanged = |message: &OutboxMessage| {
        (message.number, message.notices.len(), message.attempts)
            == (step.message, step.notices as usize, step.attempts)
    };
    let position = outbox.messages.iter().position(is_unchanged).ok_or(Refusal::Changed)?;

    match step.state {
        // The retry is scheduled before the attempt, in case the gateway dies during it.
        DeliveryState::Started => {
            let pause = FIRST_RETRY * (1 << outbox.attempts.min(10));
            outbox.retry_at = Some(now.after(pause.min(RETRY_MAX)));
            outbox.attempts += 1;
            outbox.messages[position].attempts += 1;
        }
        DeliveryState::Accepted => {
            outbox.messages.remove(position);
            outbox = Outbox { attempts: 0, retry_at: Some(now), error: None, delivered_at: Some(now), ..outbox };
        }
        DeliveryState::Rejected if step.notices > 1 => split(&mut outbox, position, now),
        DeliveryState::Rejected | DeliveryState::Failed => {
            outbox.error.clone_from(&step.error);
            drop_expired(&mut outbox, now);
        }
        DeliveryState::Tested => {}
    }

    OUTBOXES.put(context.rows, key, &outbox)?;
    Ok(Outcome::Done)
}

/// Replaces a message by two with half of its notices each.
fn split(outbox: &mut Outbox, position: usize, now: Timestamp) {
    let whole = outbox.messages.remove(position);
    let halves = whole.notices.chunks(whole.notices.len().div_ceil(2));

    for (offset, notices) in halves.enumerate() {
        outbox.last_number += 1;
        let half = OutboxMessage {
            number: outbox.last_number,
            notices: notices.to_vec(),
            is_urgent: whole.is_urgent,
            created_at: whole.created_at,
            send_at: now,
            attempts: 0,
        };
        outbox.messages.insert(position + offset, half);
    }
}

fn drop_expired(outbox: &mut Outbox, now: Timestamp) {
    let has_expired = |message: &mut OutboxMessage| {
        let lifetime = if message.is_urgent { URGENT_RETRIED_FOR } else { RETRIED_FOR };
        message.attempts >= ATTEMPTS_MIN && now.since(message.created_at) > lifetime
    };
    let dropped: usize = outbox.messages.extract_if(.., has_expired).map(|message| message.notices.len()).sum();
    outbox.dropped += dropped as u64;
}
