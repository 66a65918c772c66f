//! Which images may be pulled through an upstream: RU1, RU2.

use roadstead_proto::domain::command::Command;
use roadstead_proto::domain::upstream::Upstream;

use crate::api::{Rule, RuleList};
use crate::manage::endpoint::Endpoint;
use crate::manage::error::ApiError;
use crate::manage::reply::Reply;
use crate::manage::request::{Call, check_unchanged};
use crate::manage::serve::Route;
use crate::manage::upstreams::amend;

const RULES: &str = "/api/v1/upstreams/{id}/rules";

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Endpoint::get("RU1", RULES, "List the rules of an upstream").answers::<Vec<Rule>>(), show),
        Route::with(Endpoint::put("RU2", RULES, "Replace the rules of an upstream").answers::<Vec<Rule>>(), replace),
    ]
}

async fn show(call: Call) -> Result<Reply, ApiError> {
    let upstream = call.upstream(&call.configuration().await?, call.id())?;
    Reply::json(&Rule::list(&upstream.settings.rules))
}

async fn replace(call: Call, RuleList { rules, if_updated_at }: RuleList) -> Result<Reply, ApiError> {
    let upstream = call.upstream(&call.configuration().await?, call.id())?;
    let rules = Rule::parse(&rules).map_err(|error| ApiError::field("rules", error))?;
    let attempt = Command::UpdateUpstream { id: upstream.id, settings: upstream.settings.clone(), if_updated_at: None };
    call.refuse_if_changed(&attempt, if_updated_at.as_ref(), Some(upstream.updated_at)).await?;
    let with_rules = |upstream: &Upstream| {
        // Fails only on a second try, whose conflict is already recorded.
        check_unchanged(if_updated_at.as_ref(), Some(upstream.updated_at))?;
        let mut settings = upstream.settings.clone();
        settings.rules = rules.clone();
        Ok(settings)
    };
    let (upstream, _) = amend(&call, upstream, with_rules).await?;
    Reply::json(&Rule::list(&upstream.settings.rules))
}
