//! Renders the message about a failing upstream, with its cause and a remedy.

use roadstead_api::UpstreamFailure;
use roadstead_proto::text::shell_word;

use crate::output::{cell, time};

/// Describes an upstream's failure and its remedy. The upstream's `name` appears in a suggested command, so it must be
/// in a form that the command line accepts.
pub(super) fn sentence(name: &str, failure: &UpstreamFailure) -> String {
    let UpstreamFailure { at, gateway, cause, refuses_credentials, renewal_failed } = failure;
    let remedy = if *refuses_credentials {
        format!(
            "a maintainer of its group can store new credentials with `roadstead upstream update {} --password-file \
             FILE`",
            shell_word(name)
        )
    } else if *renewal_failed {
        "cached images are still served; check its keys, role or password file, and the gateway will retry".to_owned()
    } else {
        format!(
            "this clears after the next successful pull, and an admin can see the cause with `roadstead upstream \
             test {}`",
            shell_word(name)
        )
    };
    format!("upstream `{name}` is failing: {} (at {}, gateway {}); {remedy}", cell(cause), time(at), cell(gateway))
}

/// Renders one sentence for each failing upstream, as a paragraph to print below a table.
pub(super) fn paragraph<'a>(failures: impl Iterator<Item = (String, &'a UpstreamFailure)>) -> String {
    let lines: Vec<String> = failures.map(|(name, failure)| format!("The {}.\n", sentence(&name, failure))).collect();
    if lines.is_empty() { String::new() } else { format!("\n{}", lines.concat()) }
}
