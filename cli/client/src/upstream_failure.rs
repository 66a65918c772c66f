//! Renders the message about a failing upstream, with its cause and a remedy.

use roadstead_api::UpstreamFailure;
use roadstead_proto::text::shell_word;

use crate::output::{cell, time};

/// Describes an upstream's failure and its remedy. The upstream's `name` appears in a suggested command, so it must be
/// in a form that the command line accepts.
fn describe(name: &str, failure: &UpstreamFailure) -> String {
    let UpstreamFailure { at, gateway, cause, refuses_credentials, renewal_failed } = failure;
    let remedy = if *refuses_credentials {
        format!(
            "Its maintainers can store new credentials with `roadstead upstream update {} --password-file \
             FILE`.",
            shell_word(name)
        )
    } else if *renewal_failed {
        "Cached images are still served. Check its keys, role or password file, and the gateway will retry.".to_owned()
    } else {
        format!("To check the connection, run `roadstead upstream test {}`.", shell_word(name))
    };
    format!(
        "The upstream `{name}` is failing: {}.\n\
         Gateway {} saw the failure at {}. This warning disappears when a request to it succeeds.\n{remedy}\n",
        cell(cause),
        cell(gateway),
        time(at)
    )
}

/// Renders a paragraph for each failing upstream, to print below a table.
pub(super) fn paragraph<'a>(failures: impl Iterator<Item = (String, &'a UpstreamFailure)>) -> String {
    failures.map(|(name, failure)| format!("\n{}", describe(&name, failure))).collect::<Vec<_>>().concat()
}
