//! `roadstead image accept`: ends the hold of a repository.

use anyhow::{anyhow, bail};
use roadstead_api::{AcceptRepository, GroupName, HoldsQuery, NewImages, RepositoryHold, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::exit::progress;
use roadstead_proto::image::name::split_tag;
use roadstead_proto::text::short_id;

use super::digests::group_of;
use crate::confirmation::ensure_confirmed;
use crate::consent::Consent;
use crate::error::Result;
use crate::output::{CommandOutput, cell, joined, time};

pub(super) const LONG_ABOUT: &str = "\
Trust a repository's publisher again after a recall

A recall holds the repository: its tags get no new images, because the attacker may still control the account. This
command lists the images that are waiting, and ends the hold. A tag then gets the image that it points to at its
upstream. Recalls, cooldowns and checks still apply.

To serve one image and keep the hold, use `roadstead image release` instead.

Example:
  roadstead image accept docker.io/library/node";

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The held repository, such as docker.io/library/node, or the end of its name
    repository: String,
    /// The group, by ID or path [default: the registry's group]
    #[arg(long)]
    group: Option<GroupName>,
    /// End a hold that covers all groups (admins only)
    #[arg(long)]
    all_groups: bool,
    #[command(flatten)]
    consent: Consent,
}

pub(super) async fn run(api: &Api, flags: Flags, say: impl Fn(CommandOutput)) -> Result<()> {
    let Flags { repository, group, all_groups, consent } = flags;
    let group = group_of(api, group, None).await?;

    let holds = find(api, &group, &repository).await?;
    let earliest = holds.iter().min_by_key(|hold| hold.since.as_str()).expect("`find` returns at least one hold");
    let name = cell(&earliest.name);
    if !all_groups && holds.iter().any(|hold| hold.group_id.is_none()) {
        bail!("{name} is held in all groups, so only an admin can accept it, with --all-groups");
    }

    progress(format_args!("{}", describe(earliest)));
    consent.ask([format!("Clients will get whatever the publisher of {name} pushes, now and later. If a waiting image is the attacker's, recall it first.")])?;

    let request = AcceptRepository { repository: earliest.name.clone(), all_groups };
    let effects = api.call("accept the repository", v1::ACCEPT_REPOSITORY.id(group).fields(&request)).await?;
    let unconfirmed = effects.unconfirmed_gateways.clone();

    let text = format!(
        "Accepted {name}.\nOn its next pull, each tag gets the image that it points to at its upstream.\nRecalls, \
         cooldowns and checks still apply.\n"
    );
    say(CommandOutput::new(text, effects.into_json()));
    ensure_confirmed(&unconfirmed)
}

/// The open holds of the one repository that `text` names, with their waiting images.
async fn find(api: &Api, group: &GroupName, text: &str) -> Result<Vec<RepositoryHold>> {
    let list = async |repository| {
        let request = v1::LIST_HOLDS.id(group.clone()).fields(&HoldsQuery { repository });
        Ok::<_, anyhow::Error>(api.list("list the held repositories", request).await?.into_value())
    };

    let mut held: Vec<String> = list(None).await?.into_iter().map(|hold| hold.name).collect();
    held.sort();
    held.dedup();

    let (given, _) = split_tag(text.split_once('@').map_or(text, |(name, _)| name));
    let suffix = format!("/{given}");
    let name = match &Vec::from_iter(held.iter().filter(|name| name.ends_with(&suffix)))[..] {
        _ if held.iter().any(|name| name == given) => given,
        [] => given,
        [only] => only.as_str(),
        several => bail!("{} could mean {}; use the full name", cell(given), joined(several)),
    };

    let holds = list(Some(name.to_owned())).await?;
    if holds.is_empty() {
        return Err(if held.is_empty() {
            anyhow!("{} is not held; check the group, and use its full name", cell(given))
        } else {
            anyhow!("{} is not held; these repositories are: {}", cell(given), joined(held))
        });
    }
    Ok(holds)
}

fn describe(hold: &RepositoryHold) -> String {
    let mut recalls: Vec<_> = hold.recalls.iter().map(|digest| short_id(digest)).collect();
    if let (Some(earliest), Some(reason)) = (recalls.first_mut(), &hold.reason) {
        *earliest = format!("{earliest} ({reason})");
    }
    let start =
        format!("{} has been held since {}.\nRecalled: {}", cell(&hold.name), time(&hold.since), cell(joined(recalls)));

    let waiting = match &hold.waiting {
        Some(waiting) if !waiting.images.is_empty() || waiting.has_more => {
            format!("The newest images that are waiting:\n{}", new_images(waiting))
        }
        _ => "No new image has been requested since.\n".to_owned(),
    };
    format!(
        "{start}\n\n{waiting}\nThe upstream may have images that nobody has requested yet. To look for one first, \
         run `roadstead image warm NAME:TAG`.\n"
    )
}

/// Lists images with their whole digests, which people compare with those of an advisory.
pub(super) fn new_images(list: &NewImages) -> String {
    let mut lines = Vec::new();
    for new in &list.images {
        lines.push(format!("  {}, first seen {}\n", cell(&new.image), time(&new.first_seen_at)));
        lines.push(format!("    {}\n", cell(&new.digest)));
    }
    if list.has_more {
        lines.push("  This list is incomplete. `roadstead image history` shows any tag's images.\n".to_owned());
    }
    lines.concat()
}
