//! Changes that are computed from the current configuration, and must not overwrite a concurrent change.

use std::sync::Arc;

use roadstead_proto::configuration::Configuration;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;

use super::{Call, ChangeOptions};
use crate::error::ApiError;

/// Maximum number of attempts for a change that conflicts with concurrent changes. Each conflict means that another
/// change succeeded, so the limit is reached only if this many changes overlap.
pub(crate) const CHANGE_TRIES_MAX: usize = 1000;

impl Call {
    /// Applies the command that `build` computes from the configuration, and returns the new configuration. If that has
    /// changed in between, through any gateway, `build` is called again. Whatever it has checked therefore still holds
    /// when the command is applied.
    pub(crate) async fn edit<F>(&self, build: impl Fn(Arc<Configuration>) -> F) -> Result<Configuration, ApiError>
    where
        F: Future<Output = Result<(Command, ChangeOptions), ApiError>>,
    {
        for _ in 0..CHANGE_TRIES_MAX {
            let turn = self.take_turn().await;
            let configuration = self.configuration().await?;
            let based_on = Some(configuration.revision);
            let (command, options) = build(configuration).await?;

            match self.change_in_turn(turn, command, options, based_on).await {
                Err(ApiError::Changed) => {}
                result => return result.map(|(_, configuration)| configuration),
            }
        }
        Err(ApiError::Changed)
    }

    /// Applies a command only to the configuration under which the caller was allowed to give it, and checks it again if
    /// that has changed in between.
    pub(super) async fn change_as_checked(
        &self,
        command: Command,
        options: ChangeOptions,
    ) -> Result<(Outcome, Configuration), ApiError> {
        let mut tried = None;
        for _ in 0..CHANGE_TRIES_MAX {
            let turn = self.take_turn().await;
            let based_on = Some(self.configuration().await?.revision);
            // The command's own condition has failed, so only its handler can build a new one.
            if based_on == tried {
                break;
            }

            match self.change_in_turn(turn, command.clone(), options.clone(), based_on).await {
                Err(ApiError::Changed) => tried = based_on,
                result => return result,
            }
        }
        Err(ApiError::Changed)
    }
}
