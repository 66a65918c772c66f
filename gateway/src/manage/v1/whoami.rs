//! The token or job that makes the call: W1.

use crate::api::{Caller, Time};
use crate::manage::endpoint::Endpoint;
use crate::manage::error::ApiError;
use crate::manage::reply::Reply;
use crate::manage::request::Call;
use crate::manage::serve::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![Route::new(Endpoint::get("W1", "/api/v1/whoami", "Show the caller and its role").answers::<Caller>(), show)]
}

async fn show(call: Call) -> Result<Reply, ApiError> {
    let who = call.caller.name();
    let expires_at = call.caller.token().and_then(|token| token.expires_at);
    Reply::json(&Caller {
        kind: who.kind.to_owned(),
        name: who.name.to_owned(),
        subject: who.subject(),
        token_id: who.token.map(|id| id.0),
        group_id: call.caller.group.0,
        role: call.caller.role.into(),
        expires_at: expires_at.map(Time::from),
    })
}
