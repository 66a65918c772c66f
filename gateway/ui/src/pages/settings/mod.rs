//! Access control, cleanup and maintenance: the pages below `/ui/settings`.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `frame` | what these pages share: the links between them, the headline, the answer to a missing role |
//! | `grant` | the group and the role that a token or a rule gives |
//! | `tokens` | the list of tokens; creating, revoking and replacing one |
//! | `groups` | the list of groups; creating and deleting one |
//! | `providers` | identity providers |
//! | `claim_rules` | the form of a claim rule |
//! | `gitlab` | the GitLab instance, and the rules for its projects |
//! | `cleanup` | the cleanup policy of a group, and what it would delete |
//! | `maintenance` | signing keys and secret keys; the buttons for work on the object store |
//! | `store_work` | the page that reports a garbage collection or a scrub while it runs |

mod claim_rules;
mod cleanup;
mod frame;
mod gitlab;
mod grant;
mod groups;
mod maintenance;
mod providers;
mod store_work;
mod tokens;

use axum::Router;
use axum::response::Redirect;
use axum::routing::get;

use crate::visit::Visit;

pub fn routes() -> Router {
    Router::new()
        .route("/ui/settings", get(|_: Visit| async { Redirect::to(frame::TOKENS.path) }))
        .merge(tokens::routes())
        .merge(groups::routes())
        .merge(providers::routes())
        .merge(claim_rules::routes())
        .merge(gitlab::routes())
        .merge(cleanup::routes())
        .merge(maintenance::routes())
        .merge(store_work::routes())
}
