//! Stores the webhooks of a group in the group's row. Each has an outbox for as long as it exists.

use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::configuration::webhook::Webhook;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::notices::Outbox;

use super::size_limit;
use crate::table::OUTBOXES;
use crate::{ApplyError, Context};

pub(crate) fn change(
    context: &mut Context<'_>,
    id: GroupId,
    name: &str,
    webhook: Option<&Webhook>,
) -> Result<Outcome, ApplyError> {
    let before = context.group(id)?;
    let mut webhooks: Vec<_> =
        before.webhooks.iter().filter(|existing| existing.name != name).chain(webhook).cloned().collect();
    webhooks.sort_by(|left, right| left.name.cmp(&right.name));
    let group = Group { webhooks, ..before.clone() };
    size_limit::check(context, Some(id), Some(&before), &group)?;

    if let Some(webhook) = webhook {
        let outbox = OUTBOXES.get(context.rows, (id, name))?;
        let new = Outbox { webhook: name.to_owned(), created_at: webhook.created_at, ..Outbox::default() };
        // A corrected address is tried at once.
        OUTBOXES.put(context.rows, (id, name), &Outbox { retry_at: None, attempts: 0, ..outbox.unwrap_or(new) })?;
    } else {
        OUTBOXES.delete(context.rows, (id, name))?;
    }
    context.store_change(&group)?;
    Ok(Outcome::Done)
}
