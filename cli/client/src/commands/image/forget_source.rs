//! `roadstead image forget-source`: lets a repository's next pull search the upstreams in order again.

use std::fmt::Write as _;

use anyhow::ensure;
use roadstead_api::{ForgetSourcesFields, v1};
use roadstead_cli_common::api::Api;
use roadstead_proto::image::name::split_tag;

use crate::consent::Acceptance;
use crate::error::Result;
use crate::find::{ImageNames, Named as _};
use crate::output::{CommandOutput, cell};

pub(super) const LONG_ABOUT: &str = "\
Forget which host serves a name, so that its next pull searches the upstreams in order.

A name without a host stays with the host that first served it, which is its source. `roadstead image explain` shows the
source. Forget it if a repository has moved to another upstream, or if the first pull found it at the wrong one. Cached
images are kept.

If a name is private, the command asks first, because earlier upstreams will learn the name, and may serve their own
images under it.

  roadstead image forget-source acme/app
  roadstead image forget-source 'acme/**' --registry ci";

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// A name without a host, such as acme/app, or a pattern such as 'acme/**'
    name: String,
    /// The registry, by ID or name [default: the one in the image name, then `all`, or the token's only registry]
    #[arg(long)]
    registry: Option<String>,
    #[command(flatten)]
    acceptance: Acceptance,
}

pub(super) async fn run(api: &Api, Flags { name, registry, acceptance }: Flags) -> Result {
    let (registry, names) = ImageNames::load(api).await?.in_registry(registry, &[name]).await?;
    // All tags of a repository have the same source, so a name may be pasted with its tag or digest.
    let (name, _tag) = split_tag(names[0].split('@').next().unwrap_or_default());

    let request = v1::FORGET_SOURCES.id(registry.id()).fields(&ForgetSourcesFields { names: vec![name.to_owned()] });
    let result = acceptance.call(api, format!("forget the source of {name}"), request).await?;
    ensure!(
        !result.forgotten.is_empty(),
        "{} has no source in registry `{}`; only names that clients have pulled without a host have one",
        cell(name),
        cell(registry.name())
    );

    let mut text = String::new();
    for source in &result.forgotten {
        let _ = writeln!(text, "Forgot the source of {}: {}.", cell(&source.repository), cell(source.summary()));
    }
    let _ =
        writeln!(text, "The next pull through registry `{}` searches the upstreams in order.", cell(registry.name()));
    Ok(CommandOutput::new(text, result.into_json()))
}
