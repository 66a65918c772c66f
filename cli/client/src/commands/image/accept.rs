//! `roadstead image accept`: ends the hold of a repository.

use anyhow::{anyhow, bail};
use roadstead_api::{AcceptRepository, GroupName, HoldReview, HoldsQuery, NewImage, RepositoryHold, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::exit::progress;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::name::split_tag;
use roadstead_proto::text::{counted, shell_word, short_id};

use super::authority::Authority;
use super::digests::group_of;
use crate::confirmation::ensure_confirmed;
use crate::consent::Consent;
use crate::error::Result;
use crate::output::{CommandOutput, cell, exact_time, joined};

const NOT_REVIEWED: &str = "It omits tags that nobody has pulled, and what was served before the hold.";

pub(super) const LONG_ABOUT: &str = "\
Trust a repository's publisher again after a recall

A recall holds the repository: its tags get no new images, because the attacker may still control the account. This
command checks the most recently pulled tags at the upstream, lists the images that are waiting, and asks before it ends
the hold. A tag then gets the image that it points to at its upstream. Recalls, cooldowns and checks still apply.

A hold of the group `default` binds every group. While other groups exist, only an admin can end it.

To serve one image and keep the hold, use `roadstead image release` instead.

Example:
  roadstead image accept docker.io/library/node";

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The held repository, such as docker.io/library/node, or the end of its name
    repository: String,
    /// The group whose hold to end, by ID or path [default: your own]
    #[arg(long)]
    group: Option<GroupName>,
    /// End the hold of a recall that was made with --all-groups (admins only)
    #[arg(long)]
    all_groups: bool,
    #[command(flatten)]
    consent: Consent,
}

pub(super) async fn run(api: &Api, flags: Flags, say: impl Fn(CommandOutput)) -> Result<()> {
    let Flags { repository, group, all_groups, consent } = flags;
    let group = group_of(api, group, None).await?;
    let authority = Authority::over(api, &group).await?;
    authority.ensure_may("accept a repository")?;

    let mut holds = find(api, &group, &repository).await?;
    let name = cell(&holds[0].name);
    let of_company = format!("roadstead image accept {} --group default", cell(shell_word(&holds[0].name)));

    let may_end_all = group.is_company() && !authority.needs_admin();
    let count = holds.len();
    holds.retain(|hold| may_end_all || hold.group_id != Some(GroupId::COMPANY.0));
    let Some(earliest) = holds.iter().min_by_key(|hold| hold.since.as_str()) else {
        bail!(
            "{name} is held by the group `default`, which binds all groups; only an admin can accept it, with `{of_company}`"
        )
    };
    if !all_groups && holds.iter().any(|hold| hold.group_id.is_none()) {
        bail!("{name} is held in all groups, so only an admin can accept it, with --all-groups");
    }

    let if_versions = Some(holds.iter().map(|hold| hold.version.clone()).collect());
    let request = AcceptRepository { repository: earliest.name.clone(), all_groups, if_versions };
    let review = api.call("review the repository", v1::REVIEW_HOLD.id(group.clone()).fields(&request)).await?;
    progress(format_args!("{}\n{}", describe(earliest), findings(&review)));
    consent.ask([format!("Clients will get whatever the publisher of {name} pushes, now and later. If a listed image is the attacker's, see who else uses it with `roadstead image who`, and recall it first.")])?;

    let effects = api.call("accept the repository", v1::ACCEPT_REPOSITORY.id(group).fields(&request)).await?;
    let unconfirmed = effects.unconfirmed_gateways.clone();

    let text = if holds.len() < count {
        format!(
            "Accepted {name} for this group, but the group `default` still holds it.\nTo end that hold, an admin runs: \
             {of_company}\n"
        )
    } else {
        format!(
            "Accepted {name}.\nOn its next pull, each tag gets the image that it points to at its upstream.\nRecalls, \
             cooldowns and checks still apply.\n"
        )
    };
    say(CommandOutput::new(text, effects.into_json()));
    ensure_confirmed(&unconfirmed)
}

/// The open holds of the one repository that `text` names. There is at least one.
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
    format!(
        "{} has been held since {}.\nRecalled: {}\n",
        cell(&hold.name),
        exact_time(&hold.since),
        cell(joined(recalls))
    )
}

fn findings(review: &HoldReview) -> String {
    let mut text = if review.waiting.is_empty() {
        "No waiting images were found.\n".to_owned()
    } else {
        format!("Waiting images:\n{}", new_images(&review.waiting))
    };
    if !review.returned.is_empty() {
        text += "\nMoved back to an earlier image during the hold, and already served:\n";
        text += &new_images(&review.returned);
    }
    if !review.gaps.is_empty() {
        text += "\nThis review is incomplete:\n";
        text.extend(review.gaps.iter().map(|gap| format!("  {}\n", cell(gap))));
    }

    let checked = counted(review.checked_tags, "tag");
    format!("{text}\nChecked {checked} at the upstream. A tag can still move after this review.\n{NOT_REVIEWED}\n")
}

/// Lists images with their whole digests, which people compare with those of an advisory.
pub(super) fn new_images(images: &[NewImage]) -> String {
    let lines = |new: &NewImage| {
        format!("  {}, first seen {}\n    {}\n", cell(&new.image), exact_time(&new.first_seen_at), cell(&new.digest))
    };
    images.iter().map(lines).collect()
}
