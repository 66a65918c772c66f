//! The notices that wait for webhooks, and the query for the clients that a notice is about.

use std::time::Duration;

use crate::configuration::registry::{GroupId, UpstreamId};
use crate::image::digest::Digest;
use crate::image::name::{RepositoryName, Tag};
pub use crate::pb::meta::v1::DeliveryState;
use crate::time::Timestamp;

/// The most notices that a message names in its text.
pub const LINES_MAX: usize = 20;
/// The pause after a failed attempt doubles up to this.
pub const RETRY_MAX: Duration = Duration::from_mins(10);
/// The most notices that wait for a webhook. Recalls have their own room, so that nothing can keep them out.
const PENDING_MAX: usize = 500;
const URGENT_PENDING_MAX: usize = 5000;

/// The messages that a webhook has not accepted yet.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outbox {
    /// The name of the webhook.
    pub webhook: String,
    /// The oldest first.
    pub messages: Vec<OutboxMessage>,
    /// The number of the newest message.
    pub last_number: u64,
    /// The number of attempts since the last success.
    pub attempts: u32,
    /// No message is retried before this time. First attempts do not wait for it.
    pub retry_at: Option<Timestamp>,
    /// Why the last attempt failed. `None` after a success.
    pub error: Option<String>,
    /// When the webhook last accepted a message.
    pub delivered_at: Option<Timestamp>,
    /// The number of notices that were given up.
    pub dropped: u64,
    /// When the webhook was created.
    pub created_at: Timestamp,
}

/// The notices of one request to a webhook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutboxMessage {
    /// Identifies the message within its outbox.
    pub number: u64,
    /// Each notice as JSON. They do not change after the first attempt.
    pub notices: Vec<String>,
    /// Whether the notices are about recalls.
    pub is_urgent: bool,
    pub created_at: Timestamp,
    /// The message collects further notices until this time.
    pub send_at: Timestamp,
    pub attempts: u32,
}

impl Outbox {
    /// The number of notices that wait.
    pub fn pending(&self) -> usize {
        self.messages.iter().map(|message| message.notices.len()).sum()
    }

    pub fn has_room(&self, is_urgent: bool) -> bool {
        let of_kind = self.messages.iter().filter(|message| message.is_urgent == is_urgent);
        let pending: usize = of_kind.map(|message| message.notices.len()).sum();
        pending < if is_urgent { URGENT_PENDING_MAX } else { PENDING_MAX }
    }

    /// When the oldest waiting notice was added.
    pub fn waiting_since(&self) -> Option<Timestamp> {
        self.messages.iter().map(|message| message.created_at).min()
    }

    /// The message to send now, if any. The one with the fewest attempts goes first, so a message that the receiver
    /// never accepts does not block the others.
    pub fn next_message(&self, now: Timestamp) -> Option<&OutboxMessage> {
        let is_due = |message: &&OutboxMessage| {
            let due_at = if message.attempts == 0 { message.send_at } else { self.retry_at.unwrap_or(now) };
            let wait = due_at.since(now);
            // A longer wait was set by a wrong clock.
            wait.is_zero() || wait > RETRY_MAX
        };
        self.messages.iter().filter(is_due).min_by_key(|message| (message.attempts, !message.is_urgent))
    }
}

/// Identifies what one webhook is told about one event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoticeKey {
    pub webhook: String,
    /// A hash of what identifies the event.
    pub event: u64,
    /// Whether the event is a recall.
    pub is_urgent: bool,
}

/// A notice that is to be added to an outbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewNotice {
    pub key: NoticeKey,
    pub json: String,
    /// For how long the webhook is not told of this event again.
    pub remembered: Duration,
}

/// Adds notices to outboxes, unless their webhooks have had them or have no room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddNotices {
    pub group: GroupId,
    pub notices: Vec<NewNotice>,
}

/// Records the start or the end of an attempt to deliver a message.
///
/// `message`, `notices` and `attempts` describe the message as the gateway has read it. The step is refused if the
/// message has changed since, so that two gateways cannot both send it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveryStep {
    pub group: GroupId,
    pub webhook: String,
    /// The message's [number](OutboxMessage::number).
    pub message: u64,
    /// How many notices the message has.
    pub notices: u32,
    pub attempts: u32,
    pub state: DeliveryState,
    /// Why the message was rejected, or could not be sent.
    pub error: Option<String>,
}

impl DeliveryStep {
    /// The result of a test message.
    pub fn of_test(group: GroupId, webhook: String, error: Option<String>) -> Self {
        Self { group, webhook, message: 0, notices: 0, attempts: 0, state: DeliveryState::Tested, error }
    }
}

/// Asks for the outboxes of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutboxesQuery {
    pub group: GroupId,
    /// Selects one webhook. Without it, the notices in the answer are empty strings, which can only be counted.
    pub webhook: Option<String>,
}

/// The answer to an [`OutboxesQuery`], sorted by webhook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outboxes {
    pub outboxes: Vec<Outbox>,
}

/// As a query, asks which of these notices [`AddNotices`] would add. The answer has the same form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoticeKeys {
    pub group: GroupId,
    pub keys: Vec<NoticeKey>,
}

/// Asks for a page of the accounts that have pulled digests of a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientsQuery {
    pub group: GroupId,
    pub repository: RepositoryName,
    /// Leaves out the accounts whose last pull was earlier.
    pub from: Timestamp,
    /// The `next` of the previous page.
    pub after: Option<Vec<u8>>,
}

/// The answer to a [`ClientsQuery`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientsPage {
    pub clients: Vec<ImageClient>,
    /// When a pull of the group last went unrecorded for lack of room.
    pub dropped_at: Option<Timestamp>,
    /// Set if another page follows.
    pub next: Option<Vec<u8>>,
}

/// An account that has pulled a digest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageClient {
    /// `None` if the pull was recorded without its upstream.
    pub upstream: Option<UpstreamId>,
    pub digest: Digest,
    /// `None` for a pull by digest.
    pub tag: Option<Tag>,
    /// All clients without a token count as the one account `anonymous`.
    pub account: String,
}
