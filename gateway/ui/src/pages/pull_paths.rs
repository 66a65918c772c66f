//! Turns the paths under which a registry serves its upstreams into commands and sentences.

use roadstead_api::{PullPath, PullPaths, v1};
use roadstead_proto::image::namespace::HUB;

use crate::error::Result;
use crate::format::list;
use crate::visit::Visit;

/// The most upstreams that a sentence names.
const NAMED_MAX: usize = 5;

pub async fn read(visit: &Visit, registry: u64) -> Result<PullPaths> {
    visit.api.call(v1::SHOW_PULL_PATHS.id(registry)).await
}

/// The command that pulls an image from an upstream. `None` if no image name reaches the upstream.
pub fn command(visit: &Visit, upstream: &PullPath) -> Option<String> {
    let path = upstream.path.as_ref()?;
    let image = if path.ends_with(&format!("/{HUB}")) { "library/alpine:3.20" } else { "IMAGE:TAG" };
    Some(format!("docker pull {}/{path}/{image}", visit.quoted_host()))
}

/// Says which pulls need a token.
pub fn access(paths: &PullPaths) -> String {
    if paths.always_needs_token {
        return "Pulls require a token.".to_owned();
    }

    let private = paths.upstreams.iter().filter(|upstream| upstream.needs_token);
    let mut names: Vec<String> = private.map(|upstream| format!("“{}”", upstream.upstream_name)).collect();
    if names.is_empty() {
        return "Anonymous pulls are allowed.".to_owned();
    }
    if names.len() > NAMED_MAX {
        let others = names.split_off(NAMED_MAX - 1).len();
        names.push(format!("{others} more upstreams"));
    }
    format!("Pulls from {} require a token. Other images need none on the server’s own machine.", list(&names))
}
