//! Which images may be pulled through an upstream: RU1, RU2.

use roadstead_api::{Rule, RuleList, v1};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::metadata::command::Command;

use crate::call::{Call, check_unchanged};
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;
use crate::v4::upstreams::amend;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::LIST_RULES, show), Route::with(v1::REPLACE_RULES, replace)]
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
