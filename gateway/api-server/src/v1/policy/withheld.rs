//! The handler that lists the tags in use whose newest digest is not served.

use roadstead_api::{GroupName, Rule, TagState, WithheldQuery, WithheldTag, WithheldTags, v1};
use roadstead_proto::cache::object::DEFAULT_GROUP;

use crate::call::{AllServicesCall, Call, DiagnosisCall, FromCall as _, ReportCall};
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;
use crate::tag_statuses::{Recency, TagRow, TagStatuses};
use crate::v1::reports::unavailable_tags;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::LIST_WITHHELD_TAGS, list)]
}

async fn list(
    call: AllServicesCall,
    group_name: GroupName,
    query: WithheldQuery,
) -> Result<Reply<WithheldTags>, ApiError> {
    let diagnosis = DiagnosisCall::from_call(Call::clone(&call), &call.services);
    let call = ReportCall::from_call(Call::clone(&call), &call.services);
    let configuration = call.configuration_for_page().await?;
    let group = call.group(&configuration, &group_name)?.id;
    let statuses = TagStatuses::of_group(&call.services.tag_statuses, &call.common, group, Recency::Current).await?;

    let search = query.search.unwrap_or_default().to_ascii_lowercase();
    let matches = |row: &&TagRow| {
        row.status.is_withheld()
            && query.state.is_none_or(|state| TagState::from(row.status.state) == state)
            && (search.is_empty() || format!("{}:{}", row.name, row.tag).to_ascii_lowercase().contains(&search))
    };
    let (rows, extent) = call.page.cut(statuses.tags.iter().filter(matches), TagRow::clone);

    let mut tags = Vec::from_iter(rows.iter().map(withheld_tag));
    let examination = async {
        for (row, tag) in rows.iter().zip(&mut tags) {
            if unavailable_tags::fails(&diagnosis, row).await {
                tag.served = None;
            }
        }
    };
    tokio::time::timeout(unavailable_tags::TIMEOUT, examination).await.ok();

    let body = WithheldTags {
        tags,
        total: extent.total.unwrap_or_default(),
        computed_at: statuses.computed_at.into(),
        is_complete: statuses.is_complete,
    };
    call.paged(&body, extent)
}

fn withheld_tag(row: &TagRow) -> WithheldTag {
    let status = &row.status;
    let group = status.is_inherited.then(|| DEFAULT_GROUP.to_owned());
    WithheldTag {
        name: row.name.to_string(),
        tag: row.tag.to_string(),
        upstream_id: row.upstream.0,
        registry_ids: row.registries.iter().map(|id| id.0).collect(),
        state: status.state.into(),
        newest: status.newest.to_string(),
        served: status.served.map(|digest| digest.to_string()),
        since: status.since.map(Into::into),
        until: status.until.map(Into::into),
        rule: status.rule.as_ref().map(|rule| Rule { group, ..Rule::from(rule) }),
        check: status.check.as_ref().map(ToString::to_string),
        reason: status.reason.clone(),
        depends_on_team: row.depends_on_team,
        is_inherited: status.is_inherited,
    }
}
