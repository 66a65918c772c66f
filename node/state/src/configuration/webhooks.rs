//! Stores the webhooks of a group in the group's row, and the outbox of each in a row of its own.

use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::configuration::webhook::{Outbox, Webhook};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;

use super::size_limit;
use crate::rows::{load, store};
use crate::table::{self, Table};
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

    if webhook.is_none() {
        context.rows.delete(Table::Outboxes, &table::outbox_key(id.0, name))?;
    }
    context.store_change(&group)?;
    Ok(Outcome::Done)
}

pub(crate) fn put_outbox(context: &mut Context<'_>, outbox: &Outbox) -> Result<Outcome, ApplyError> {
    let key = table::outbox_key(outbox.group, &outbox.webhook);
    let stored: Outbox = load(context.rows, Table::Outboxes, &key)?.unwrap_or_default();
    let exists = context.group(GroupId(outbox.group))?.webhooks.iter().any(|webhook| webhook.name == outbox.webhook);
    if !exists || outbox.version != stored.version + 1 {
        return Err(Refusal::Changed.into());
    }

    store(context.rows, Table::Outboxes, &key, outbox)?;
    Ok(Outcome::Done)
}
