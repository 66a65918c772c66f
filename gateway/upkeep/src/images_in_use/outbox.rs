//! Collects the notices for each webhook in the metadata, and sends them in batches until they are accepted.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use futures::future::join_all;
use roadstead_proto::configuration::registry::Group;
use roadstead_proto::configuration::webhook::{Outbox, Webhook};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::text::counted;
use roadstead_proto::time::Timestamp;
use serde_json::{Value, json};
use tracing::{debug, warn};

use super::events::{Event, Events, MOVED};
use crate::webhook_client::WebhookClient;

/// How long the first notice waits for others.
const NOTICE_BATCH_WAIT: Duration = Duration::from_secs(30);
/// The pause after a failed attempt doubles up to this.
const NOTICE_RETRY_MAX: Duration = Duration::from_mins(10);
/// A message is dropped after this many attempts, which take three days.
const ATTEMPTS_MAX: u32 = 432;
/// The most notices in an outbox. Further events are added when there is room, if they still hold.
const PENDING_MAX: usize = 500;
/// The most lines in the text of a message, and the most teams in a line.
const LINES_MAX: usize = 20;
const TEAMS_MAX: usize = 10;
/// The most events that an outbox remembers after they have ended.
const ENDED_MAX: usize = 5000;

fn hash(text: &str) -> u64 {
    u64::from_be_bytes(*Digest::sha256(text.as_bytes()).hash().first_chunk().expect("a hash has 32 bytes"))
}

/// The teams of an event that the webhook is for. `None` if it is not to be told.
fn teams<'a>(group: &'a Group, webhook: &Webhook, event: &'a Event) -> Option<BTreeSet<&'a str>> {
    let is_selected =
        |account, team| webhook.teams.is_empty() || webhook.teams.iter().any(|pattern| pattern.selects(account, team));
    let all = event.accounts.iter().map(|account| (account, group.teams.of(account)));
    let teams: BTreeSet<_> = all.filter(|(account, team)| is_selected(account, team)).map(|(_, team)| team).collect();

    let is_wanted =
        event.at.is_none_or(|at| at >= webhook.created_at) && (event.kind != MOVED || webhook.reports_moves);
    (is_wanted && !teams.is_empty()).then_some(teams)
}

fn notice(group: &Group, webhook: &Webhook, event: &Event, teams: &BTreeSet<&str>) -> Value {
    let Event { kind, name, tag, digest, new_digest, predicate, .. } = event;
    let image = match tag {
        Some(tag) => format!("{name}:{tag}"),
        None => name.clone(),
    };
    let link = if tag.is_some() && !matches!(*kind, "recalled" | "finding") {
        format!("{}/ui/images/{image}", webhook.own_url)
    } else {
        format!("{}/ui/who?group={}&image={digest}", webhook.own_url, group.id)
    };

    let mut named: Vec<_> = teams.iter().copied().take(TEAMS_MAX).collect();
    if teams.len() > TEAMS_MAX {
        named.push("…");
    }

    // Slack and Mattermost read these three as markup, and `@` as a mention. Names of projects come from CI jobs.
    let text = format!("`{image}` {predicate}. Used by {}.", named.join(", "));
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('@', "@\u{200b}");

    json!({
        "kind": kind,
        "image": name,
        "tag": tag,
        "digest": digest.to_string(),
        "new_digest": new_digest.map(|digest| digest.to_string()),
        "teams": teams,
        "link": link,
        "text": format!("{text} {link}"),
    })
}

/// A message has no field `type`, because Mattermost refuses those that it does not know.
fn message(notices: &[String]) -> Value {
    let notices: Vec<Value> = notices.iter().filter_map(|notice| serde_json::from_str(notice).ok()).collect();
    let texts = notices.iter().take(LINES_MAX).filter_map(|notice| notice["text"].as_str());
    let mut lines: Vec<String> = texts.map(str::to_owned).collect();
    if notices.len() > LINES_MAX {
        let more = notices.len() - LINES_MAX;
        lines.push(format!("And {}.", counted(more as u64, "further notice")));
    }

    json!({ "text": lines.join("\n"), "notices": notices })
}

/// Adds the events that are new to a webhook. Recalls come first, so that a long message shows them.
fn add_new_events(outbox: &mut Outbox, group: &Group, webhook: &Webhook, events: &Events, now: Timestamp) {
    let known: HashSet<u64> = outbox.known.iter().copied().collect();
    let current = events.0.iter().filter_map(|(key, event)| Some((hash(key), event, teams(group, webhook, event)?)));
    let mut current: Vec<_> = current.collect();
    current.sort_by_key(|(_, event, _)| event.kind != "recalled");

    let room = PENDING_MAX.saturating_sub(outbox.pending.len());
    for (key, event, teams) in current.iter().filter(|(key, ..)| !known.contains(key)).take(room) {
        if outbox.pending.is_empty() {
            outbox.next_attempt_at = now.after(NOTICE_BATCH_WAIT).0;
        }
        outbox.known.push(*key);
        outbox.pending.push(notice(group, webhook, event, teams).to_string());
    }

    let current: HashSet<_> = current.iter().map(|(key, ..)| *key).collect();
    let mut excess = outbox.known.len().saturating_sub(current.len() + ENDED_MAX);
    outbox.known.retain(|key| {
        let is_forgotten = excess > 0 && !current.contains(key);
        excess -= usize::from(is_forgotten);
        !is_forgotten
    });
}

pub(super) async fn update_all(meta: &dyn MetaStore, client: &WebhookClient, group: &Group, events: Events) {
    let Ok(stored) = meta.outboxes(group.id, Consistency::Local).await else { return };
    let update = async |webhook: &Webhook| {
        let outbox = match stored.outboxes.iter().find(|outbox| outbox.webhook == webhook.name) {
            Some(outbox) => outbox.clone(),
            None => Outbox { group: group.id.0, webhook: webhook.name.clone(), ..Outbox::default() },
        };
        if let Err(error) = update(meta, client, group, webhook, &events, outbox).await {
            debug!(%error, webhook = webhook.name, "an outbox could not be stored: this is tried again");
        }
    };
    join_all(group.webhooks.iter().map(update)).await;
}

fn is_attempt_due(outbox: &Outbox, now: Timestamp) -> bool {
    let wait = Timestamp(outbox.next_attempt_at).since(now);
    // A longer wait was set by a wrong clock.
    !outbox.pending.is_empty() && (wait.is_zero() || wait > NOTICE_RETRY_MAX)
}

/// Counts an attempt and schedules its retry. The first attempt determines which notices the message holds.
fn begin_attempt(outbox: &mut Outbox, now: Timestamp) {
    if outbox.attempts == 0 {
        outbox.sending = outbox.pending.len() as u32;
    }

    let backoff = NOTICE_BATCH_WAIT * (1 << outbox.attempts.min(10));
    outbox.next_attempt_at = now.after(backoff.min(NOTICE_RETRY_MAX)).0;
    outbox.attempts += 1;
}

/// Removes the notices of a message that was delivered or given up, so that the next one can be sent at once.
fn finish_message(outbox: &mut Outbox, now: Timestamp) {
    outbox.pending.drain(..outbox.sending as usize);
    outbox.sending = 0;
    outbox.attempts = 0;
    outbox.next_attempt_at = now.0;
}

async fn update(
    meta: &dyn MetaStore,
    client: &WebhookClient,
    group: &Group,
    webhook: &Webhook,
    events: &Events,
    stored: Outbox,
) -> Result<(), MetaError> {
    let now = client.clock.now();
    let mut outbox = stored.clone();
    add_new_events(&mut outbox, group, webhook, events, now);

    let is_due = is_attempt_due(&outbox, now);
    if is_due {
        begin_attempt(&mut outbox, now);
    }

    let store = async |outbox: &mut Outbox| {
        outbox.version += 1;
        meta.propose(Command::PutOutbox(outbox.clone())).await.map(drop)
    };
    // The attempt is stored before it is made. If two gateways think that they are responsible, one is refused here.
    if outbox != stored {
        store(&mut outbox).await?;
    }
    if !is_due {
        return Ok(());
    }

    let Some(notices) = outbox.pending.get(..outbox.sending as usize) else { return Ok(()) };
    let id = format!("msg_{:016x}", hash(&format!("{} {}", outbox.delivered_at, notices.concat())));
    let result = client.send(group.id, webhook, &id, &message(notices)).await;

    if result.is_ok() {
        outbox.delivered_at = now.0;
        finish_message(&mut outbox, now);
    } else if outbox.attempts >= ATTEMPTS_MAX {
        warn!(
            group = group.path,
            webhook = webhook.name,
            "a webhook has failed for three days: its oldest notices are dropped"
        );
        finish_message(&mut outbox, now);
    }

    outbox.error = result.err().unwrap_or_default();
    store(&mut outbox).await
}
