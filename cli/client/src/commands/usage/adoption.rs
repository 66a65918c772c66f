//! `roadstead usage adoption`: reports the share of pulls that use hardened images, by week, team and image.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use roadstead_api::{Adoption, AdoptionCounts, AdoptionQuery, Effect, FullRegistry, GroupName, ReplaceableImage, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::text_forms::{UNKNOWN, aligned};
use roadstead_proto::text::{count, counted, percent};
use serde_json::{Value, json};

use super::days_since;
use crate::error::Result;
use crate::find::number;
use crate::names::Names;
use crate::output::{CommandOutput, INCOMPLETE, cell, image, joined, table, time};

pub(super) const LONG_ABOUT: &str = "\
Show how many pulls use hardened images, and which teams and images have yet to switch.

To count an upstream's images as hardened, run `roadstead upstream update UPSTREAM --hardened`. An image has a
hardened counterpart if that upstream has a repository of the same name with the same or a newer version, or if
`--counterparts` maps it to one. Refused requests for such an image are counted too, because a client that uses a
mirror then pulls the image from its origin.";

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Start of the report, rounded to whole weeks: a date such as 2026-11-01, or a duration before now
    #[arg(long = "from", value_name = "TIME", default_value = "28d", value_parser = days_since)]
    days: u32,
    /// Only include pulls in this group, by ID or path
    #[arg(long, conflicts_with = "registry")]
    group: Option<GroupName>,
    /// Only include pulls from this registry, by ID or name
    #[arg(long)]
    registry: Option<String>,
    /// Maximum number of teams and images to list
    #[arg(long, value_name = "NUMBER", default_value_t = 20)]
    limit: usize,
}

pub async fn run(api: &Api, flags: Flags) -> Result {
    let registry_id = number::<FullRegistry>(api, flags.registry).await?;
    let query =
        AdoptionQuery { weeks: Some(flags.days.div_ceil(7).into()), group_id: flags.group, registry_id, format: None };
    super::warn_of_gaps(api, super::time(&format!("{}d", flags.days)).ok(), None).await;
    let adoption = api.call("show the adoption of hardened images", v1::SHOW_ADOPTION.fields(&query)).await?;
    let names = Names::load(api).await?;
    let text = adoption_text(&adoption, &names, flags.limit);
    let (rows, is_complete) = (csv_rows(&adoption), adoption.is_complete);
    let fields = ["name", "tag", "registry_id", "counterpart", "pulls", "teams"];
    Ok(CommandOutput::new(text, adoption.into_json()).with_rows(rows).with_fields(fields).complete_if(is_complete))
}

/// A row for each image that can be replaced.
fn csv_rows(adoption: &Adoption) -> Value {
    let rows = adoption.images.iter().map(|entry| {
        json!({
            "name": entry.name,
            "tag": entry.tag,
            "registry_id": entry.registry_id,
            "counterpart": entry.counterpart.tagged(),
            "pulls": entry.pulls,
            "teams": entry.teams,
        })
    });
    rows.collect()
}

fn adoption_text(adoption: &Adoption, names: &Names, limit: usize) -> String {
    if adoption.hardened_upstreams.is_empty() {
        return "No registry has an upstream that is marked as hardened. Mark one with `roadstead upstream update \
             UPSTREAM --hardened`.\n"
            .to_owned();
    }
    if adoption.total.pulls == 0 {
        return format!("Nothing was pulled in the last {}.\n", counted(adoption.weeks.len() as u64, "week"));
    }

    let mut text = summary(adoption);
    let weeks = adoption.weeks.iter().map(|week| share_row(cell(&week.to), week.counts, week.counts));
    let _ = write!(text, "\n{}", aligned(&["WEEK ENDING", "PULLS", "HARDENED", "COULD BE"], weeks));

    let has_groups = adoption.teams.windows(2).any(|pair| pair[0].group_id != pair[1].group_id);
    let of_group = |name: String, group| if has_groups { format!("{name} ({})", names.group(group)) } else { name };
    let teams = adoption.teams.iter().map(|team| {
        let mut line = share_row(of_group(cell(&team.name), team.group_id), team.total, team.recent());
        line.push(trend(&team.weeks));
        line
    });
    text.push_str(&table(&["TEAM", "PULLS", "HARDENED", "COULD BE", "TREND"], teams, limit));

    let has_registries = adoption.images.windows(2).any(|pair| pair[0].registry_id != pair[1].registry_id);
    let in_registry = |name, id| if has_registries { format!("{name} in {}", names.registry(id)) } else { name };
    let images = adoption.images.iter().map(|entry| {
        vec![
            in_registry(image(&entry.name, entry.tag.as_deref()), entry.registry_id),
            cell(entry.counterpart.tagged()) + if entry.counterpart.is_newer { " (newer)" } else { "" },
            count(entry.pulls),
            teams_cell(&entry.teams),
            rule_cell(entry),
        ]
    });
    text + &table(&["IMAGE", "COUNTERPART", "PULLS", "TEAMS", "RULE"], images, limit)
}

/// Names a few teams, and counts more than that.
fn teams_cell(teams: &[String]) -> String {
    if teams.len() > 3 {
        return counted(teams.len() as u64, "team");
    }
    teams.iter().map(cell).collect::<Vec<_>>().join(", ")
}

/// Compares the share of hardened images in the first and the last week that have pulls.
fn trend(weeks: &[AdoptionCounts]) -> String {
    let mut shares = weeks.iter().filter(|week| week.pulls > 0).map(|week| percent(week.hardened_pulls, week.pulls));
    match (shares.next(), shares.next_back()) {
        (Some(first), Some(last)) if first == last => "unchanged".to_owned(),
        (Some(first), Some(last)) => format!("from {first} to {last}"),
        _ => UNKNOWN.to_owned(),
    }
}

/// Formats the table cell that shows the effect of the group's rules on this image, such as `warn` or `deny`. Rules
/// can differ between teams. In that case, the cell lists each effect with its number of teams.
fn rule_cell(image: &ReplaceableImage) -> String {
    let mut teams = BTreeMap::<Option<String>, BTreeSet<&str>>::new();
    for puller in &image.pullers {
        let rule = puller.rule.as_ref().map(|rule| match (rule.effect, &rule.from) {
            (Effect::Warn, _) | (_, None) => rule.effect.to_string(),
            (_, Some(from)) => format!("{} from {}", rule.effect, time(from).trim_end_matches(" 00:00:00")),
        });
        teams.entry(rule).or_default().insert(&puller.team);
    }

    let mut effects = Vec::new();
    for (rule, of_rule) in &teams {
        let Some(rule) = rule else { continue };
        if teams.len() > 1 {
            effects.push(format!("{rule} for {}", counted(of_rule.len() as u64, "team")));
        } else {
            effects.push(rule.clone());
        }
    }
    joined(effects)
}

fn summary(adoption: &Adoption) -> String {
    let AdoptionCounts { pulls, hardened_pulls, replaceable_pulls } = adoption.total;
    let mut text = format!("{} of pulls use hardened images.", percent(hardened_pulls, pulls));
    if replaceable_pulls > 0 {
        let teams = adoption.teams.iter().filter(|team| team.total.replaceable_pulls > 0).count();
        let (have, are) = if adoption.image_count() == 1 { ("has", "is") } else { ("have", "are") };
        let _ = write!(
            text,
            " Another {} could.\n{} {have} a hardened counterpart and {are} still requested, by {teams} of {}.",
            percent(replaceable_pulls, pulls),
            counted(adoption.image_count(), "image"),
            counted(adoption.teams.len() as u64, "team"),
        );
    }
    text.push('\n');

    if adoption.unchecked_images > 0 {
        let images = counted(adoption.unchecked_images, "image");
        let _ = writeln!(
            text,
            "The search for counterparts of {images} is still running. Run the command again in a minute."
        );
    }
    if adoption.failed_images > 0 {
        let images = counted(adoption.failed_images, "image");
        let _ = writeln!(
            text,
            "{images} could not be checked, because a hardened upstream did not list its tags. See `roadstead \
             upstream list`."
        );
    }
    if !adoption.is_complete {
        text.push_str(INCOMPLETE);
    }
    text
}

/// `recent` are the counts of the weeks for which the replaceable pulls are known.
fn share_row(name: String, counts: AdoptionCounts, recent: AdoptionCounts) -> Vec<String> {
    let AdoptionCounts { pulls, hardened_pulls, .. } = counts;
    vec![name, count(pulls), percent(hardened_pulls, pulls), percent(recent.replaceable_pulls, recent.pulls)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_teams_are_named_and_many_are_counted() {
        let teams = ["ads", "data", "shop", "tax"].map(str::to_owned);

        assert_eq!(teams_cell(&teams[..3]), "ads, data, shop");
        assert_eq!(teams_cell(&teams), "4 teams");
    }

    #[test]
    fn a_trend_compares_the_first_and_the_last_week_with_pulls() {
        let week = |hardened_pulls| AdoptionCounts { pulls: 100, hardened_pulls, replaceable_pulls: 0 };
        let idle = AdoptionCounts::default();

        assert_eq!(trend(&[idle, week(0), week(9), week(16), idle]), "from 0 % to 16 %");
        assert_eq!(trend(&[week(9), week(9)]), "unchanged");
        assert_eq!(trend(&[idle, week(9)]), "-");
    }

    #[test]
    fn the_summary_says_what_is_missing() {
        let total = AdoptionCounts { pulls: 2, hardened_pulls: 1, replaceable_pulls: 0 };
        let text = summary(&Adoption { total, unchecked_images: 2, failed_images: 1, ..Adoption::default() });
        for part in ["50 % of pulls use hardened images.\n", "of 2 images is still", "1 image could not be", INCOMPLETE]
        {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
