//! The handler that tells callers which token, CI job or person they are authenticated as.

use roadstead_api::{Caller, Time, v1};
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{Consistency, TokensQuery};

use crate::call::AllServicesCall;
use crate::error::ApiError;
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![Route::new(v1::WHOAMI, show)]
}

async fn show(call: AllServicesCall) -> Result<Caller, ApiError> {
    let who = call.caller.name();
    let expires_at = call.caller.token().and_then(|token| token.expires_at);
    let has_previous_secret = match call.caller.token() {
        Some(presented) => {
            let query = TokensQuery(Some(presented.group));
            let tokens = call.common.meta.query(&query, Consistency::Local).await.unwrap_or_default();
            tokens.iter().any(|view| view.token.id == presented.id && view.token.generation() > presented.generation())
        }
        None => false,
    };

    Ok(Caller {
        kind: who.kind.label().to_owned(),
        name: who.name.to_owned(),
        subject: who.subject(),
        token_id: who.token.map(|id| id.0),
        group_id: call.caller.group.0,
        is_only_group: call.snapshot().has_one_group(),
        role: call.caller.role.into(),
        expires_at: expires_at.map(Time::from),
        has_previous_secret,
        has_public_url: call.services.router.public_url.is_configured(),
    })
}
