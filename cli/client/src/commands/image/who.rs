//! `roadstead image who`: shows which clients have got a digest or an image. `image pulled` lists what they got.

use std::collections::{BTreeMap, BTreeSet};

use roadstead_api::{GroupName, Machines, Puller, Pullers, PullersQuery, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::arguments::Format;
use roadstead_cli_common::text_forms::UNKNOWN;
use roadstead_proto::limits;
use roadstead_proto::text::{count, short_id};
use serde_json::json;

use crate::audit_search::AuditSearch;
use crate::commands::usage;
use crate::coverage;
use crate::error::Result;
use crate::find::ImageNames;
use crate::machines;
use crate::names::Names;
use crate::output::{Column, CommandOutput, cell, exact_time, joined, rows, time};

// Not a doc comment: clap would print it.
#[derive(Debug, clap::Args)]
pub struct Filter {
    /// Only include pulls by this team
    #[arg(long)]
    team: Option<String>,
    /// Start of the period: a date such as 2026-11-01, a time in UTC, or a duration before now [default: 90d]
    #[arg(long, value_name = "TIME", value_parser = usage::time)]
    from: Option<String>,
    /// End of the period, in the same formats as --from; also use it to continue a search for machines
    #[arg(long, value_name = "TIME", value_parser = usage::time)]
    to: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// A digest (at least its first 12 digits), a finding such as a CVE, or an image; an image without a tag matches all tags
    #[arg(value_name = "DIGEST|CVE-…|IMAGE")]
    image: String,
    #[command(flatten)]
    filter: Filter,
    /// Only include pulls in this group, by ID or path
    #[arg(long)]
    group: Option<GroupName>,
    /// Short for `--output csv`
    #[arg(long)]
    csv: bool,
}

#[derive(Debug, clap::Args)]
pub struct PulledFlags {
    /// Only list this image; without a tag, all its tags
    image: Option<String>,
    #[command(flatten)]
    filter: Filter,
    /// Only include pulls in this group, by ID or path
    #[arg(long)]
    group: Option<GroupName>,
}

impl Filter {
    async fn into_query(self, api: &Api, image: Option<String>, group_id: Option<GroupName>) -> Result<PullersQuery> {
        let names = ImageNames::load(api).await?;
        // A name may be pasted with Roadstead's address and a prefix.
        let without_prefix = |text: String| match names.parse(&text) {
            Some(mut image) if image.registry.is_some() => {
                image.registry = None;
                image.to_string()
            }
            _ => text,
        };

        let Self { team, from, to } = self;
        let limit = Some(limits::PULLERS_PER_PAGE_MAX);
        Ok(PullersQuery {
            image: image.map(without_prefix),
            team,
            group_id,
            from,
            to,
            limit,
            ..PullersQuery::default()
        })
    }
}

/// Reads all pages of the answer. `reduce` may take entries out of each, so that they need not all stay in memory.
async fn read(api: &Api, query: &PullersQuery, mut reduce: impl FnMut(&mut Pullers)) -> Result<Pullers> {
    let mut has_pulls = false;
    let mut read_page = async |cursor| {
        let query = PullersQuery { cursor, ..query.clone() };
        let mut page = api.call("find out who pulled", v1::SHOW_PULLERS.fields(&query)).await?.into_value();
        has_pulls |= !page.pullers.is_empty();
        reduce(&mut page);
        anyhow::Ok(page)
    };

    let mut answer = read_page(None).await?;
    while let Some(cursor) = answer.next_cursor.take() {
        answer.extend(read_page(Some(cursor)).await?);
    }

    if !has_pulls && let Some(team) = &query.team {
        eprintln!("No pulls by the team `{}` were found. Omit --team to include all teams.", cell(team));
    }
    Ok(answer)
}

const NO_PULLS: &str = "No pulls recorded in the last 90 days.\n";

const COLUMNS: [Column<Puller>; 6] = [
    ("GROUP", |puller| puller.group_id.to_string()),
    // A token that belongs to no team counts as a team of its own.
    ("TEAM", |puller| if puller.team == puller.who { UNKNOWN.to_owned() } else { cell(&puller.team) }),
    ("WHO", |puller| cell(&puller.who)),
    ("PULLS", |puller| count(puller.pulls)),
    ("FIRST (UTC)", |puller| time(&puller.first_at)),
    ("LAST (UTC)", |puller| time(&puller.last_at)),
];

pub(super) async fn run(api: &Api, flags: Flags, format: Format, say: impl Fn(CommandOutput)) -> Result<()> {
    let Flags { image, filter, group, csv } = flags;
    let csv = csv || format == Format::Csv;
    let query = filter.into_query(api, Some(image), group).await?;
    let mut answer = read(api, &query, |_| {}).await?;
    if csv {
        eprint!("{}", incomplete(&answer));
    } else {
        say(CommandOutput::early_text(report(api, &query, &answer).await?));
    }

    let mut found = Machines::default();
    let mut outcome = Ok(());
    if answer.may_have_machines() {
        let query = PullersQuery { image: answer.digest.clone(), with_machines: Some(true), ..query };
        let mut search = AuditSearch::new();
        outcome = find_machines(api, query, &mut search, &mut found).await;
        search.end();
        if outcome.is_err() && found.looked_back_to.is_none() {
            found.missing.push("The audit log was not searched.".to_owned());
        }
    }

    answer.machines = answer.digest.is_some().then(|| found.clone());
    // These gaps have been printed already.
    found.missing.retain(|reason| !answer.missing.contains(reason));
    if csv {
        eprint!("{}", machines::gaps(&found));
        say(CommandOutput::new(answer.to_csv(), json!(answer)).verbatim().with_csv(answer.to_csv()));
    } else {
        say(CommandOutput::new(machines::text("The tokens were used from these machines:", &found), json!(answer)));
    }
    outcome.and(coverage::outcome(&answer.coverage))
}

/// Searches the audit log for the whole period in which the digest was pulled. After an error, `found` has the
/// machines so far.
async fn find_machines(
    api: &Api,
    mut query: PullersQuery,
    search: &mut AuditSearch,
    found: &mut Machines,
) -> Result<()> {
    loop {
        let request = api.call("find the machines", v1::SHOW_PULLERS.fields(&query));
        let answer = search.request(query.machines_before.as_deref(), request).await?.into_value();
        machines::extend(found, answer.machines.unwrap_or_default());

        let next = found.looked_back_to.as_ref().map(ToString::to_string);
        if next.is_none() || next == query.machines_before {
            return Ok(());
        }
        query.machines_before = next;
    }
}

/// Everything but the machines.
async fn report(api: &Api, query: &PullersQuery, answer: &Pullers) -> Result<String> {
    let mut report = text(answer);
    if query.from.is_some() || query.to.is_some() {
        report = report.replace(NO_PULLS, "No pulls recorded in this period.\n");
        if !answer.pullers.is_empty() {
            report += "\nThese clients pulled in the period. The counts and times cover all their pulls.\n";
        }
    }
    if let Some(scans) = answer.scans.as_ref().filter(|scans| scans.unscanned == 0) {
        report += &format!("\nImages in use: {}. Without a current scan: 0.\n", count(scans.images_in_use));
    }
    if let Some(decision) = &answer.decision {
        let names = Names::of_groups(api).await?;
        let scope = match decision.group_id {
            Some(id) if names.has_groups() => format!(" in group `{}`", names.group(id)),
            Some(_) => String::new(),
            None => " in all groups".to_owned(),
        };
        report += &format!("\nThe digest was {}{scope} at {}.\n", decision.kind, exact_time(&decision.at));
    }
    Ok(report)
}

/// Lists each pulled image once, as `name:tag@digest`. Other programs read the list, so warnings go to standard error.
pub(super) async fn pulled(api: &Api, flags: PulledFlags, say: impl Fn(CommandOutput)) -> Result<()> {
    let PulledFlags { image, filter, group } = flags;
    let query = filter.into_query(api, image, group).await?;
    let mut tags_of = BTreeMap::<(String, String), BTreeSet<String>>::new();
    let mut has_recalled = false;
    let answer = read(api, &query, |page| {
        page.refused.clear();
        for Puller { name, digest, tags, is_recalled, .. } in page.pullers.drain(..) {
            has_recalled |= is_recalled;
            // A direct pull of a tag has no digest.
            if !is_recalled && !digest.is_empty() {
                tags_of.entry((name, digest)).or_default().extend(tags);
            }
        }
    })
    .await?;

    eprint!("{}", incomplete(&answer));
    if has_recalled {
        eprintln!("Recalled digests are omitted.");
    }

    let mut images = BTreeSet::new();
    for ((name, digest), tags) in tags_of {
        if tags.is_empty() {
            images.insert(format!("{name}@{digest}"));
        }
        images.extend(tags.iter().map(|tag| format!("{name}:{tag}@{digest}")));
    }
    say(CommandOutput::new(images.iter().map(|image| cell(image) + "\n").collect::<String>(), json!(images)).verbatim());
    coverage::outcome(&answer.coverage)
}

fn incomplete(answer: &Pullers) -> String {
    let reasons = answer.missing.iter().map(|reason| format!("The answer may be incomplete. {}\n", cell(reason)));
    reasons.chain([coverage::reach(&answer.coverage)]).collect()
}

pub(super) fn text(answer: &Pullers) -> String {
    let mut text = incomplete(answer);
    if answer.pullers.is_empty() {
        text += NO_PULLS;
    } else {
        text += &format!("Pulled by {}:\n\n{}", answer.summary(), tables(&answer.pullers));
    }

    if !answer.refused.is_empty() {
        text += "\nThese mirror clients were refused, and may have pulled the image from its origin:\n\n";
        text += &tables(&answer.refused);
    }
    text
}

/// Renders a table for each image, below its name and its digest.
fn tables(pullers: &[Puller]) -> String {
    let mut images: BTreeMap<String, Vec<Puller>> = BTreeMap::new();
    for puller in pullers {
        let recalled = if puller.is_recalled { " (recalled)" } else { "" };
        let direct = if puller.is_direct { " (direct)" } else { "" };
        let title = format!("{}  {}{direct}{recalled}", joined(puller.tagged_names()), cell(short_id(&puller.digest)));
        images.entry(title).or_default().push(puller.clone());
    }

    let is_one_group = pullers.iter().all(|puller| puller.group_id == pullers[0].group_id);
    let columns = if is_one_group { &COLUMNS[1..] } else { &COLUMNS };
    let tables = images.iter().map(|(title, pullers)| format!("{title}\n{}", rows(columns, pullers)));
    tables.collect::<Vec<_>>().join("\n")
}
