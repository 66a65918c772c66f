//! The room in an outbox, and how long its messages and events are kept.

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::secret::SealedSecret;
use roadstead_proto::configuration::webhook::Webhook;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_proto::records::notices::{
    AddNotices, DeliveryState, DeliveryStep, NewNotice, NoticeKey, Outbox, OutboxMessage, OutboxesQuery,
};
use roadstead_proto::time::{DAY, Timestamp};
use roadstead_state::query;
use roadstead_state::table::TableId;

use crate::state_fixture::StateFixture;

struct WebhookFixture {
    state: StateFixture,
    group: GroupId,
}

impl WebhookFixture {
    fn new() -> Self {
        let mut state = StateFixture::new();
        let registry = state.registry("1", "ci");
        let upstream = state.upstream(registry, "a");
        let group = state.upstream_row(upstream).group;

        let webhook = Webhook {
            name: "chat".to_owned(),
            host: "chat.example".to_owned(),
            sealed: SealedSecret { key_id: [0; 8], nonce: [0; 12], ciphertext: Vec::new() },
            teams: Vec::new(),
            reports_moves: false,
            own_url: String::new(),
            created_at: Timestamp(0),
        };
        state.propose(Command::ChangeWebhook { group, name: webhook.name.clone(), webhook: Some(webhook) }).unwrap();
        Self { state, group }
    }

    fn add(&mut self, events: impl IntoIterator<Item = u64>, is_urgent: bool) {
        let notice = |event| NewNotice {
            key: NoticeKey { webhook: "chat".to_owned(), event, is_urgent },
            json: format!("{event}"),
            remembered: 8 * DAY,
        };
        let notices = events.into_iter().map(notice).collect();
        self.state.propose(Command::AddNotices(AddNotices { group: self.group, notices })).unwrap();
    }

    fn outbox(&self) -> Outbox {
        let query = AnyQuery::Outboxes(OutboxesQuery { group: self.group, webhook: Some("chat".to_owned()) });
        let Ok(AnyAnswer::Outboxes(mut found)) = query::run(&self.state.rows, &query, self.state.revision) else {
            panic!()
        };
        found.outboxes.remove(0)
    }

    fn record(&mut self, message: &OutboxMessage, attempts: u32, state: DeliveryState) -> Result<Outcome, Refusal> {
        self.state.propose(Command::RecordDelivery(DeliveryStep {
            group: self.group,
            webhook: "chat".to_owned(),
            message: message.number,
            notices: message.notices.len() as u32,
            attempts,
            state,
            error: None,
        }))
    }

    /// A day later, the next message ends in `state`.
    fn attempt(&mut self, state: DeliveryState) {
        self.state.now = self.state.now.after(DAY);
        let message = self.outbox().next_message(self.state.now).unwrap().clone();
        self.record(&message, message.attempts, DeliveryState::Started).unwrap();
        self.record(&message, message.attempts + 1, state).unwrap();
    }
}

#[test]
fn a_full_outbox_still_takes_recalls_and_takes_the_other_events_later() {
    let mut chat = WebhookFixture::new();
    chat.add(0..600, false);
    chat.add([1000], true);
    assert_eq!(chat.outbox().pending(), 501);

    chat.attempt(DeliveryState::Accepted);
    assert_eq!(chat.outbox().pending(), 500, "the recall goes first");
    chat.attempt(DeliveryState::Accepted);
    chat.add(0..600, false);
    assert_eq!(chat.outbox().pending(), 100);
}

#[test]
fn a_message_that_has_grown_since_it_was_read_is_not_sent() {
    let mut chat = WebhookFixture::new();
    chat.add([1], false);
    let outdated = chat.outbox().messages.remove(0);
    chat.add([2], false);
    assert_eq!(chat.record(&outdated, 0, DeliveryState::Started), Err(Refusal::Changed));
}

#[test]
fn a_recall_is_retried_for_longer_than_other_notices() {
    let mut chat = WebhookFixture::new();
    chat.add([1], false);
    chat.add([2], true);
    for _ in 0..12 {
        chat.attempt(DeliveryState::Failed);
    }

    let outbox = chat.outbox();
    assert_eq!((outbox.dropped, &outbox.messages[0].notices[..]), (1, &["2".to_owned()][..]));
}

#[test]
fn an_announced_event_is_forgotten_when_its_time_is_up() {
    let mut chat = WebhookFixture::new();
    chat.add([1], false);
    for (days, rows) in [(7, 1), (2, 0)] {
        chat.state.sweep_after_days(days);
        assert_eq!(chat.state.rows_in(TableId::AnnouncedEvents), rows);
    }
}

#[test]
fn a_test_message_shows_a_failure_but_hides_none_of_a_waiting_message() {
    let mut chat = WebhookFixture::new();
    let test = |chat: &mut WebhookFixture, error: Option<&str>| {
        let step = DeliveryStep::of_test(chat.group, "chat".to_owned(), error.map(str::to_owned));
        chat.state.propose(Command::RecordDelivery(step)).unwrap();
        chat.outbox().error
    };
    assert_eq!(test(&mut chat, Some("500")).as_deref(), Some("500"));
    assert_eq!(test(&mut chat, None), None);

    chat.add([1], false);
    test(&mut chat, Some("500"));
    assert_eq!(test(&mut chat, None).as_deref(), Some("500"));
    assert_eq!(chat.outbox().pending(), 1);
}
