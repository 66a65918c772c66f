//! Sends the messages in the outbox of one webhook.

use std::sync::Arc;
use std::time::Duration;

use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::webhook::Webhook;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::records::notices::{DeliveryState, DeliveryStep, Outbox, OutboxMessage, OutboxesQuery};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::changes::GroupSignals;
use super::{TICK, notice};
use crate::webhook_client::{SendError, WebhookClient};

/// An outbox is read at least this often, in case another gateway has added to it during a handover.
const REREAD_EVERY: Duration = Duration::from_mins(5);

pub(super) struct Delivery {
    pub group: GroupId,
    pub webhook: String,
    pub meta: Arc<dyn MetaStore>,
    pub snapshots: Arc<Snapshots>,
    pub client: Arc<WebhookClient>,
    pub signals: Arc<GroupSignals>,
}

impl Delivery {
    /// Never returns.
    pub(super) async fn run(self) {
        loop {
            if let Err(error) = self.deliver_or_wait().await {
                debug!(%error, webhook = self.webhook, "an outbox could not be read or updated; retrying");
                sleep(TICK).await;
            }
        }
    }

    async fn deliver_or_wait(&self) -> Result<(), MetaError> {
        let query = OutboxesQuery { group: self.group, webhook: Some(self.webhook.clone()) };
        let outbox = self.meta.query(&query, Consistency::Local).await?.outboxes.pop().unwrap_or_default();
        let (Some(message), Some(webhook)) = (outbox.next_message(self.client.clock.now()), self.settings()) else {
            self.wait_for_change(&outbox).await;
            return Ok(());
        };

        let state = self.attempt(&webhook, message).await?;
        // The events that found no room are derived again.
        if state == DeliveryState::Accepted && !outbox.has_room(message.is_urgent) {
            self.signals.review_all();
        }

        // Slack accepts one message per second.
        sleep(TICK).await;
        Ok(())
    }

    fn settings(&self) -> Option<Webhook> {
        let snapshot = self.snapshots.current();
        snapshot.groups.get(&self.group)?.webhooks.iter().find(|webhook| webhook.name == self.webhook).cloned()
    }

    /// Waits until a message of `outbox` is due, or the outbox may have changed.
    async fn wait_for_change(&self, outbox: &Outbox) {
        let changed = self.signals.outbox(&self.webhook);
        let began = Instant::now();
        // Due times are compared with the wall clock, which may jump.
        let interval = if outbox.messages.is_empty() { REREAD_EVERY } else { TICK };

        while timeout(interval, changed.notified()).await.is_err() {
            if began.elapsed() >= REREAD_EVERY || outbox.next_message(self.client.clock.now()).is_some() {
                return;
            }
        }
    }

    async fn attempt(&self, webhook: &Webhook, message: &OutboxMessage) -> Result<DeliveryState, MetaError> {
        // If two gateways think that they are responsible, one of them is refused here.
        let started = DeliveryStep {
            group: self.group,
            webhook: self.webhook.clone(),
            message: message.number,
            notices: message.notices.len() as u32,
            attempts: message.attempts,
            state: DeliveryState::Started,
            error: None,
        };
        self.meta.propose(Command::RecordDelivery(started.clone())).await?;

        let id = notice::hash(&format!("{} {} {} {}", self.group, self.webhook, message.number, message.created_at.0));
        let sent =
            self.client.send(self.group, webhook, &format!("msg_{id:016x}"), &notice::message(&message.notices)).await;
        let (state, error) = match sent {
            Ok(()) => (DeliveryState::Accepted, None),
            Err(SendError::Rejected(error)) => (DeliveryState::Rejected, Some(error)),
            Err(SendError::Failed(error)) => (DeliveryState::Failed, Some(error)),
        };

        let ended = DeliveryStep { attempts: message.attempts + 1, state, error, ..started };
        self.meta.propose(Command::RecordDelivery(ended)).await?;
        Ok(state)
    }
}
