//! The sentences that describe the steps of a pull to users. They are used both in the record of a past pull and in the
//! explanation of what a pull would do. The sentence for a failure is defined with its error type.

use std::fmt::Display;

use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::records::story::{Cause, Step, StepKind};
use roadstead_proto::text::{shell_word, span};

/// The sentence that lists the upstreams which may be asked for a pull.
pub fn allowed<'a>(upstreams: impl Iterator<Item = &'a str>) -> Step {
    let names: Vec<String> = upstreams.map(|name| format!("`{name}`")).collect();
    Step::new(
        StepKind::Routing,
        match &names[..] {
            [] => "The registry has no upstream for this name.".to_owned(),
            [only] => format!("Only upstream {only} can serve this name."),
            _ => format!("{} upstreams can serve this name: first {}.", names.len(), names.join(", then ")),
        },
    )
}

/// The sentence for a redirect by an upstream. It does not name the target host, which may be internal. The caller adds
/// the host as a detail, which only admins see.
pub fn redirected(upstream: &str) -> Step {
    Step::new(StepKind::Fetch, format!("Upstream `{upstream}` redirects to another host."))
}

pub fn replaced(requested: &str, replacement: &str) -> Step {
    Step::new(StepKind::Routing, format!("A rule replaces {requested} with {replacement}."))
}

/// The sentence for a rule that chooses which digest is served for a tag.
pub fn chosen(rule: impl Display, digest: impl Display) -> Step {
    Step::new(StepKind::Routing, format!("Because of {rule}, the tag resolves to {digest}."))
}

pub fn taken_over(previous: &str) -> Step {
    Step::new(
        StepKind::Routing,
        format!(
            "Another upstream has a new image with this name. A cooldown holds it, so the name still resolves to \
             {previous}."
        ),
    )
}

pub fn held(digest: impl Display, until: &str) -> Step {
    Step::new(StepKind::Routing, format!("The newer image {digest} is held until {until}."))
}

pub fn held_is_unconfirmed(digest: impl Display) -> Step {
    Step::new(
        StepKind::Routing,
        format!(
            "The cooldown for {digest} is over. The older image is served until the upstream confirms that it \
                 still has the new one."
        ),
    )
}

/// The sentence for a rule that excludes one of several upstreams from a pull.
pub fn excluded(denial: impl Display) -> Step {
    Step::new(StepKind::Routing, format!("An upstream is skipped: {denial}."))
}

pub fn denied(denial: impl Display) -> Step {
    Step::failure(Cause::Rule, format!("The pull is denied: {denial}."))
}

pub fn cached() -> Step {
    Step::new(StepKind::Cache, "It is in the cache, so no upstream request is needed.")
}

pub fn partly_cached() -> Step {
    Step::new(StepKind::CacheMiss, "Its manifest is in the cache, but layers must be downloaded.")
}

pub fn unconfirmed() -> Step {
    Step::new(StepKind::Cache, "A copy is in the cache, but must be revalidated with the upstream.")
}

pub fn too_old(upstream: &UpstreamSettings) -> Step {
    let text = format!(
        "A copy is in the cache, but expired longer ago than `stale_if_error` ({}) allows. To serve it in an outage, \
         run `roadstead upstream update {} --stale-if-error 100y`.",
        span(upstream.stale_if_error.as_secs()),
        shell_word(&upstream.name)
    );
    Step::new(StepKind::Cache, text)
}

pub fn not_cached() -> Step {
    Step::new(StepKind::CacheMiss, "The content is not in the cache.")
}

pub fn joined() -> Step {
    Step::new(StepKind::Fetch, "An earlier request is already fetching it, so this one waits for the result.")
}

pub fn joined_download(upstream: &str) -> Step {
    Step::new(
        StepKind::Fetch,
        format!(
            "An earlier request is already downloading it from upstream `{upstream}`, so this one shares the download."
        ),
    )
}

pub fn follows() -> Step {
    Step::new(StepKind::Fetch, "Another gateway is already downloading it, so this one shares the download.")
}

pub fn waits_for_redirect() -> Step {
    Step::new(StepKind::Fetch, "Many clients want it, so this one waits until it can be redirected to the bucket.")
}

pub fn asked(upstream: &str) -> Step {
    Step::new(StepKind::UpstreamRequest, format!("A request is sent to upstream `{upstream}`."))
}

pub fn not_confirmed_in_time() -> Step {
    Step::failure(Cause::UpstreamTimeout, "The upstreams do not revalidate the cached copy in time.")
}

pub fn answered(upstream: &str, status: impl Display) -> Step {
    Step::new(StepKind::Fetch, format!("Upstream `{upstream}` responds with {status}."))
}

pub fn not_here(upstream: &str) -> Step {
    Step::new(StepKind::Fetch, format!("Upstream `{upstream}` does not have it.")).with_upstream(Some(upstream))
}

/// The sentence for a host that has no upstream yet.
pub fn first_use(host: &str) -> Step {
    let text = format!(
        "The rules allow the image. If {host} serves it without an account, an upstream is created for that host."
    );
    Step::new(StepKind::Routing, text)
}

pub fn else_means(name: &str) -> Step {
    Step::new(StepKind::Routing, format!("If none of them has it, {name} is tried instead."))
}

/// The sentence for an upstream that denies access. It names both possible reasons, because many registries also deny
/// access to repositories that do not exist.
pub fn no_access(upstream: &str) -> Step {
    let text = format!(
        "Upstream `{upstream}` denies access: either the image does not exist there, or Roadstead is not allowed to \
         read it."
    );
    Step::new(StepKind::NoAccess, text).with_upstream(Some(upstream))
}

pub fn chosen_is_not_cached() -> Step {
    Step::new(
        StepKind::CacheMiss,
        "That digest is not in the cache. If no upstream has it, the pull is refused, unless a cooldown finds an older one.",
    )
}

pub fn not_stored(cause: impl Display) -> Step {
    let text = "The gateway cannot store the download: its disk or its object store is full or failing.";
    Step::failure(Cause::Storage, text).with_detail(cause)
}

pub fn other_owner() -> Step {
    Step::failure(
        Cause::Storage,
        "Nothing is stored: the object store belongs to another cluster. `roadstead doctor` shows what to do.",
    )
}

pub fn store_fails() -> Step {
    Step::failure(
        Cause::Storage,
        "The gateway could not store its last download: its disk or its object store is full or failing.",
    )
}

pub fn unreadable(cause: impl Display) -> Step {
    Step::failure(Cause::Storage, "The stored copy is missing, damaged or unreachable, and is fetched again.")
        .with_detail(cause)
}
