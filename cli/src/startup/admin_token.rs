//! Stores the admin token of a starting process, in place of the one that the metadata has.

use super::bootstrap::ConfigureError;
use crate::settings::{RANDOM_TOKEN, is_random_token};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::TokenHash;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{MetaError, MetaStore};

/// Stores the admin token of this process. This permanently revokes the previous admin token, and all credentials that
/// were issued with it. If the new token is refused, the previous one stays valid, and a warning is returned.
pub(crate) async fn put_admin_token(meta: &dyn MetaStore, token: &Secret) -> Result<Option<String>, ConfigureError> {
    if !is_random_token(token) {
        let warning =
            format!("this process's admin token is too easy to guess and is not accepted: set it to {RANDOM_TOKEN}");
        tracing::warn!("{warning}");
        return Ok(Some(warning));
    }

    let reason = match meta.propose(Command::SetAdminToken(TokenHash::of(token.expose()))).await {
        Ok(_) => return Ok(None),
        Err(MetaError::Refused(Refusal::FormerAdminToken)) => "was replaced or revoked, and is no longer accepted",
        Err(MetaError::Refused(Refusal::TokenTaken)) => {
            "is used by another token or was revoked, so it cannot become the admin token"
        }
        Err(MetaError::Refused(Refusal::NoGroup(_))) => return Err(ConfigureError::NoGroup),
        Err(error) => return Err(error.into()),
    };

    let warning = format!(
        "this process's admin token {reason}: set it to the current admin token, or to a new random value that will \
         replace the current one"
    );
    tracing::warn!("{warning}");
    Ok(Some(warning))
}

/// Whether the metadata holds an admin token that differs from `token`.
pub(crate) fn has_other_admin_token(configuration: &Configuration, token: &Secret) -> bool {
    configuration.admin_token().is_some_and(|stored| stored.hash != TokenHash::of(token.expose()))
}
