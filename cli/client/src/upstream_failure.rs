//! The sentence about an upstream that fails.

use roadstead_api::UpstreamFailure;
use roadstead_proto::text::shell_word;

use crate::output::{cell, time};

/// What failed, and what to do next. `name` is a name that commands accept.
pub(super) fn sentence(name: &str, failure: &UpstreamFailure) -> String {
    let UpstreamFailure { at, gateway, cause, refuses_credentials } = failure;
    let remedy = if *refuses_credentials {
        format!(
            "a maintainer of its group stores new ones with `roadstead upstream update {} --password-file FILE`",
            shell_word(name)
        )
    } else if failure.is_of_renewal() {
        "cached images are still served; correct its keys, its role or its file, and the gateway tries again".to_owned()
    } else {
        format!(
            "the next pull that works ends this; `roadstead upstream test {}` shows an admin the cause",
            shell_word(name)
        )
    };
    format!("upstream `{name}` fails: {} (at {}, gateway {}); {remedy}", cell(cause), time(at), cell(gateway))
}

/// The sentences about some upstreams, as a paragraph below a table.
pub(super) fn paragraph<'a>(failures: impl Iterator<Item = (String, &'a UpstreamFailure)>) -> String {
    let lines: Vec<String> = failures.map(|(name, failure)| format!("The {}.\n", sentence(&name, failure))).collect();
    if lines.is_empty() { String::new() } else { format!("\n{}", lines.concat()) }
}
