//! Keeps `roadstead apply` from replacing working credentials with wrong ones.

use anyhow::bail;
use roadstead_api::v1;
use roadstead_cli_common::api::Api;
use roadstead_cli_common::exit::progress;

use super::file::DesiredState;
use super::server_state::ServerState;
use super::steps::{Action, Plan};
use crate::error::Result;
use crate::output::cell;
use crate::upstream_password::PasswordTest;

pub(super) fn are_tested(plan: &Plan) -> bool {
    plan.0.iter().any(|step| matches!(step.action, Action::UpdateUpstream { credentials_of: Some(_), .. }))
}

/// Tests the passwords that the plan sends to existing upstreams.
///
/// A rejection is only a warning if the upstream is failing anyway. Automation resends unchanged passwords on every run,
/// and one that has expired must not hold up the rest of the file.
pub(super) async fn test(api: &Api, desired: &DesiredState, actual: &ServerState, plan: &Plan) -> Result<()> {
    for step in &plan.0 {
        let Action::UpdateUpstream { id, fields, credentials_of: Some(index) } = &step.action else { continue };
        let Some(stored) = actual.upstream(*id) else { continue };

        let change = desired.upstreams[*index].with_credentials(fields);
        let Some(PasswordTest::Rejected(reason)) = PasswordTest::run(api, stored, &change).await? else { continue };

        let rejection =
            format!("upstream `{}` rejected the credentials in the file ({reason})", cell(&stored.common.name));
        if api.call("test the stored credentials", v1::TEST_UPSTREAM.id(*id).unfiltered()).await?.success {
            bail!(
                "nothing was changed, because {rejection}; correct them, or store them anyway with `roadstead upstream \
                 update --no-test`"
            );
        }
        progress(format_args!("Warning: {rejection}."));
    }
    Ok(())
}
