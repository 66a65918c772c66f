//! Tokens, teams, webhooks, access control, cleanup and maintenance: the pages below `/ui/settings`.

mod cleanup;
mod frame;
mod gitlab;
mod grant;
mod groups;
mod maintenance;
mod providers;
mod sign_in_rules;
mod storage_jobs;
mod teams;
mod tokens;
mod webhooks;

use axum::Router;
use axum::response::Redirect;
use axum::routing::{get, post};

pub(super) use self::frame::topics;
use self::frame::{CLEANUP, GITLAB, GROUPS, MAINTENANCE, PROVIDERS, TEAMS, TOKENS, WEBHOOKS};
use crate::visit::Visit;

pub fn routes() -> Router {
    Router::new()
        .route("/ui/settings", get(|_: Visit| async { Redirect::to(TOKENS.path) }))
        .route(TOKENS.path, get(tokens::show).post(tokens::create))
        .route("/ui/settings/tokens/{id}/revoke", post(tokens::revoke))
        .route("/ui/settings/tokens/{id}/rotate", get(tokens::show_rotation).post(tokens::rotate))
        .route(tokens::WORKER, get(tokens::show_worker_form).post(tokens::create_worker))
        .route("/ui/settings/tokens/admin", post(tokens::replace_admin))
        .route("/ui/settings/tokens/login", post(tokens::create_login))
        .route(TEAMS.path, get(teams::show))
        .route(teams::FORM, get(teams::show_form).post(teams::save))
        .route(teams::DELETE, post(teams::delete))
        .route(WEBHOOKS.path, get(webhooks::show))
        .route(webhooks::FORM, get(webhooks::show_form).post(webhooks::save))
        .route(webhooks::TEST, post(webhooks::test))
        .route(webhooks::DELETE, post(webhooks::delete))
        .route(GROUPS.path, get(groups::show).post(groups::create))
        .route("/ui/settings/groups/{id}/delete", post(groups::delete))
        .route(PROVIDERS.path, get(providers::show_all).post(providers::create))
        .route("/ui/settings/providers/{id}", get(providers::show_one).post(providers::change))
        .route("/ui/settings/providers/{id}/delete", post(providers::delete))
        .route("/ui/settings/providers/{id}/rules", get(sign_in_rules::show_new).post(sign_in_rules::create))
        .route("/ui/settings/sign-in-rules/{id}", get(sign_in_rules::show).post(sign_in_rules::change))
        .route("/ui/settings/sign-in-rules/{id}/delete", post(sign_in_rules::delete))
        .route(GITLAB.path, get(gitlab::show).post(gitlab::set_url))
        .route("/ui/settings/gitlab/delete", post(gitlab::delete))
        .route("/ui/settings/gitlab/rules", get(gitlab::show).post(gitlab::set_rule))
        .route("/ui/settings/gitlab/rules/delete", post(gitlab::delete_rule))
        .route(CLEANUP.path, get(cleanup::show).post(cleanup::save))
        .route("/ui/settings/cleanup/delete", post(cleanup::delete))
        .route(MAINTENANCE.path, get(maintenance::show))
        .route("/ui/settings/maintenance/signing-keys", post(maintenance::add_key))
        .route("/ui/settings/maintenance/signing-keys/{id}/retire", post(maintenance::retire_key))
        .route("/ui/settings/maintenance/backup", post(maintenance::back_up))
        .route("/ui/settings/maintenance/reseal", post(maintenance::reseal))
        .route("/ui/settings/maintenance/gc", post(storage_jobs::collect_garbage))
        .route("/ui/settings/maintenance/scrub", post(storage_jobs::scrub))
}
