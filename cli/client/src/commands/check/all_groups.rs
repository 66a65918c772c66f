//! Shows the results and the queues of all groups in one table.

use roadstead_api::schema::JsonSchema;
use roadstead_api::{CheckFilter, CheckResult, CheckState, Group, GroupName, v1};
use roadstead_cli_common::api::Api;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::records::checks::worker_in;
use serde::Serialize;
use serde_json::json;

use super::{COLUMNS, QUEUE_COLUMNS};
use crate::error::Result;
use crate::names::GROUP;
use crate::output::{Column, CommandOutput, cell, table};

#[derive(Serialize)]
struct InGroup<T> {
    group: String,
    #[serde(flatten)]
    item: T,
}

/// The first `limit` results, starting with those that have not passed. `worker` is a token of the company.
pub(super) async fn list(api: &Api, worker: Option<String>, limit: usize) -> Result {
    let mut all: Vec<InGroup<CheckResult>> = Vec::new();
    for Group { id, path, .. } in groups(api).await? {
        let filter = CheckFilter { worker: worker.as_deref().map(|name| worker_in(GroupId(id), name)) };
        let request = v1::LIST_CHECKS.id(GroupName::Id(id)).fields(&filter);
        let results = api.list_first(limit, "list the checks", request).await?.into_value();
        all.extend(results.into_iter().map(|item| InGroup { group: path.clone(), item }));
    }

    all.sort_by_key(|InGroup { item, .. }| (!item.passed_by.is_empty(), item.state != CheckState::Failed));
    let more = if all.len() >= limit { "Increase --limit to see any further results.\n" } else { "" };
    all.truncate(limit);
    Ok(output(&COLUMNS, &all, "No results match.").and(more))
}

pub(super) async fn status(api: &Api) -> Result {
    let mut all = Vec::new();
    for Group { id, path, .. } in groups(api).await? {
        let queues = api.call("read the check queues", v1::LIST_CHECK_QUEUES.id(GroupName::Id(id))).await?;
        all.extend(queues.into_value().into_iter().map(|item| InGroup { group: path.clone(), item }));
    }
    Ok(output(&QUEUE_COLUMNS, &all, "No rule requires a check."))
}

async fn groups(api: &Api) -> Result<Vec<Group>> {
    Ok(api.list("list groups", v1::LIST_GROUPS).await?.into_value())
}

fn output<T: Serialize + JsonSchema>(columns: &[Column<T>], all: &[InGroup<T>], none: &str) -> CommandOutput {
    let head: Vec<_> = [GROUP].into_iter().chain(columns.iter().map(|(heading, _)| *heading)).collect();
    let line = |InGroup { group, item }: &InGroup<T>| {
        [cell(group)].into_iter().chain(columns.iter().map(|(_, render)| render(item))).collect::<Vec<_>>()
    };

    let rows = table(&head, all.iter().map(line), usize::MAX);
    let text = if all.is_empty() { format!("{none}\n") } else { rows.trim_start().to_owned() };
    CommandOutput::new(text, json!(all)).with_fields(["group"]).with_fields_of::<T>()
}
