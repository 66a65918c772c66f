//! Changes that are computed from the current configuration, and must not overwrite a concurrent change.

use roadstead_proto::configuration::Configuration;
use roadstead_proto::metadata::command::Command;

use super::{Call, ChangeOptions};
use crate::error::ApiError;

/// Maximum number of attempts for a change that conflicts with concurrent changes. Each conflict means that another
/// change succeeded, so the limit is reached only if this many changes overlap.
pub(crate) const CHANGE_TRIES_MAX: usize = 1000;

impl Call {
    /// Applies the command that `build` computes from the configuration, and returns the new configuration. If that has
    /// changed in between, through any gateway, `build` is called again. Whatever it has checked therefore still holds
    /// when the command is applied.
    pub(crate) async fn edit<F>(&self, build: impl Fn(Configuration) -> F) -> Result<Configuration, ApiError>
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
}
