//! Items about webhooks whose last delivery has failed.

use futures::future::try_join_all;
use roadstead_api::{AttentionItem, AttentionKind, AttentionSeverity};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::records::notices::{Outbox, OutboxesQuery};
use roadstead_proto::text::{counted, sentence, shell_word};

use super::item::{Scope, item, subject};
use super::{Findings, QUERIES_AT_ONCE};
use crate::call::Call;
use crate::error::ApiError;

pub(super) async fn read(call: &Call, scope: &Scope<'_>) -> Result<Findings, ApiError> {
    let mut queries = Vec::new();
    for group in &scope.groups {
        if !group.webhooks.is_empty() {
            queries.push(OutboxesQuery { group: group.id, webhook: None });
        }
    }

    let mut items = Vec::new();
    for batch in queries.chunks(QUERIES_AT_ONCE) {
        let reads: Vec<_> = batch.iter().map(|query| call.common.meta.query(query, Consistency::Local)).collect();
        let results = try_join_all(reads).await?;
        for (query, result) in batch.iter().zip(results) {
            items.extend(result.outboxes.iter().filter_map(|outbox| describe(scope, query.group, outbox)));
        }
    }
    Ok(items.into())
}

fn describe(scope: &Scope<'_>, group: GroupId, outbox: &Outbox) -> Option<AttentionItem> {
    let error = outbox.error.as_ref()?;

    let name = &outbox.webhook;
    let summary = format!("Deliveries to webhook `{name}`{} are failing.", scope.in_group(group));
    let mut advice = sentence(&format!("the last error was: {error}"));
    if outbox.pending() > 0 {
        advice += &format!(" Roadstead will retry {}.", counted(outbox.pending() as u64, "notice"));
    }
    advice += " Check the receiver and the webhook's address.";

    Some(AttentionItem {
        subject: subject(Some(group), None, name),
        command: Some(format!("roadstead webhook test {}{}", shell_word(name), scope.group_flag(group))),
        ..item(AttentionKind::WebhookFailing, AttentionSeverity::Warning, summary, advice)
    })
}
