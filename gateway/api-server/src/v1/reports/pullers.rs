//! Answers who has got a digest or an image, and says what the answer may lack.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use http::HeaderValue;
use roadstead_api::{self as api, Puller, Pullers, PullersSubject, ScanCoverage, UsageFormat, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::decision::{DecisionKind, DigestDecision};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::time_text;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image_reference::ImageReference;
use roadstead_proto::limits;
use roadstead_proto::records::checks::{FindingPage, FindingQuery};
use roadstead_proto::records::statistics::{PullersPage, PullersQuery};
use roadstead_proto::text::{count, counted, list};
use roadstead_proto::time::Timestamp;
use roadstead_records::statistics::pullers::{FoundPullers, queries, sum};
use tokio::time::Instant;

use super::filters::{INVALID_DIGEST, ordered_span, time};
use super::images::listing_of_all;
use super::usage::INCOMPLETE;
use super::{machines, pullers_in_period};
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::reply::{CsvExport, Reply};
use crate::router::Route;

/// How long the scans are searched for a finding. The answer must reach the client before its timeout of a minute.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(40);

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_PULLERS, show)]
}

async fn show(call: ReportCall, query: api::PullersQuery) -> Result<Reply<Pullers>, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.listed_group(&configuration, query.group_id.as_ref())?;
    let (from, to) = ordered_span(&call, query.from.as_deref(), query.to.as_deref())?;
    // The clock of another gateway may be ahead, so there is no end unless the caller sets one.
    let to = if query.to.is_some() { to } else { Timestamp(u64::MAX) };
    let from = if query.from.is_some() { from } else { Timestamp(0) };
    let mut search =
        PullersQuery { group, team: query.team.filter(|team| !team.is_empty()), from, to, ..Default::default() };

    let (mut digest, mut finding, mut image) = (None, None, None);
    if let Some(text) = query.image.as_deref().map(str::trim) {
        match PullersSubject::of(text) {
            PullersSubject::Digest(full) => digest = Some(full),
            PullersSubject::ShortDigest(digits) => digest = Some(expand(&call, &configuration, group, &digits).await?),
            PullersSubject::InvalidDigest => return Err(ApiError::field("image", INVALID_DIGEST)),
            PullersSubject::Finding => finding = Some(text),
            PullersSubject::Image => {
                image = Some(text.parse::<ImageReference>().map_err(|error| ApiError::field("image", error))?);
            }
        }
    }

    // The host of an upstream may have a path, so the repository may be any end of the name.
    if let Some(image) = &image {
        let path = &image.repository;
        let ends = std::iter::successors(path.without_first_segment(), RepositoryName::without_first_segment);
        search.repositories = ends.chain([path.clone()]).chain(path.official()).collect();
    }

    let mut answer = match finding {
        Some(finding) => with_finding(&call, &configuration, finding, search).await?,
        None => pullers(&call, &configuration, digest.as_slice(), search).await?,
    };
    if let Some(image) = &image {
        answer.pullers.retain(is_of(image));
        answer.refused.retain(is_of(image));
        if answer.pullers.is_empty() && answer.refused.is_empty() && may_be_start_of_digest(image) {
            return Err(ApiError::field("image", INVALID_DIGEST));
        }
    }

    answer.digest = digest.map(|digest| digest.to_string());
    if let Some(digest) = &answer.digest
        && query.with_machines == Some(true)
    {
        let group = group.map(|id| id.0);
        let before = time("machines_before", query.machines_before.as_deref(), false)?.map_or(to, |at| at.min(to));
        answer.machines = Some(machines::behind(&call, group, digest, &answer.pullers, from..before).await);
    }

    let decisions = decisions(&configuration, group).filter(|decision| Some(decision.digest) == digest);
    // A group knows the names under which it has asked for the digest.
    let own_names: BTreeSet<&str> =
        answer.pullers.iter().chain(&answer.refused).map(|puller| puller.name.as_str()).collect();
    let has_own_name =
        |decision: &DigestDecision| decision.name.as_deref().is_some_and(|name| own_names.contains(name));
    answer.decision = decisions
        .filter(|decision| call.may_see_decision(decision) || has_own_name(decision))
        .min_by_key(|decision| (decision.kind != DecisionKind::Recalled, decision.group, decision.cause))
        .map(Into::into);

    if query.format != Some(UsageFormat::Csv) {
        return Reply::json(&answer);
    }

    let reply = Reply::csv(&answer);
    let lacks_machines = answer.machines.as_ref().is_some_and(|machines| machines.looked_back_to.is_some());
    if answer.missing.is_empty() && !lacks_machines {
        return Ok(reply);
    }
    Ok(reply.with([(INCOMPLETE, HeaderValue::from_static("true"))].into_iter().collect()))
}

impl CsvExport for Pullers {
    fn export(&self) -> String {
        self.to_csv()
    }
}

/// Expands a short digest to the only known digest that starts with `digits`. An unknown one is an error, because an
/// empty answer would suggest that nobody has pulled the image.
async fn expand(
    call: &ReportCall,
    configuration: &Configuration,
    group: Option<GroupId>,
    digits: &str,
) -> Result<Digest, ApiError> {
    let query = PullersQuery { group, hash_prefix: Some(digits.to_owned()), ..PullersQuery::default() };
    let slot = call.services.usage_reports.take(&call.caller.group).await;
    call.services.statistics.flush().await;
    let pulled = call.common.newest_available(&query).await?;
    drop(slot);

    let mut matches: BTreeSet<Digest> = pulled.matching_digests.into_iter().collect();
    let with_decision = decisions(configuration, group)
        .filter(|decision| call.may_see_decision(decision))
        .map(|decision| decision.digest);
    matches.extend(with_decision.filter(|digest| digest.hex().starts_with(digits)));
    // A digest can be cached without having been pulled, for example while a cooldown holds it.
    if matches.is_empty() {
        let listing = listing_of_all(call, configuration, group).await?;
        matches.extend(listing.with_digest(&format!("sha256:{digits}")).into_values());
    }

    only_match(&matches).map_err(|reason| ApiError::field("image", reason))
}

fn only_match(matches: &BTreeSet<Digest>) -> Result<Digest, String> {
    match matches.first() {
        Some(digest) if matches.len() == 1 => Ok(*digest),
        Some(_) => {
            let digests: Vec<String> = matches.iter().map(Digest::to_string).collect();
            Err(format!("matches several digests: {}. Enter the full digest", list(&digests)))
        }
        None => {
            Err("matches no digest that is cached, recalled or was pulled in the last 90 days. Enter the full digest"
                .to_owned())
        }
    }
}

/// Who has got a digest in which a check has found something.
async fn with_finding(
    call: &ReportCall,
    configuration: &Configuration,
    finding: &str,
    search: PullersQuery,
) -> Result<Pullers, ApiError> {
    let found = search_scans(call, search.group, finding).await?;
    let digests = found.digests;
    let mut answer =
        if digests.is_empty() { Pullers::default() } else { pullers(call, configuration, &digests, search).await? };

    let in_use = counted(found.images, "image");
    if found.next.is_some() {
        answer.missing.push(format!("The search ran out of time after {in_use}. Search one group at a time."));
    }
    if found.unscanned > 0 {
        answer.missing.push(format!("There is no current scan for {} of the {in_use} in use.", count(found.unscanned)));
    }
    if found.truncated > 0 {
        let scans = counted(found.truncated, "image");
        answer.missing.push(format!("The least severe findings of {scans} were dropped, because there were too many."));
    }
    answer.scans = Some(ScanCoverage { images_in_use: found.images, unscanned: found.unscanned });
    Ok(answer)
}

/// Searches the scans of all images in use, and adds up the pages. The result has a `next` if time ran out.
async fn search_scans(call: &ReportCall, group: Option<GroupId>, finding: &str) -> Result<FindingPage, ApiError> {
    let _slot = call.services.usage_reports.take(&call.caller.group).await;
    // An image is in use only once its pull has been recorded.
    call.services.statistics.flush().await;

    let mut query = FindingQuery { group, id: finding.to_owned(), now: call.now(), after: None };
    let mut found = FindingPage::default();
    let end = Instant::now() + SEARCH_TIME_MAX;
    loop {
        let page = call.common.newest_available(&query).await?;
        found.digests.extend(page.digests);
        found.images += page.images;
        found.unscanned += page.unscanned;
        found.truncated += page.truncated;

        query.after = page.next;
        if query.after.is_none() || Instant::now() >= end {
            return Ok(FindingPage { next: query.after, ..found });
        }
    }
}

pub(crate) fn parse_digest(field: &'static str, text: &str) -> Result<Digest, ApiError> {
    let shown: String = text.chars().take(80).collect();
    text.parse().map_err(|_| {
        ApiError::field(
            field,
            format_args!("contains `{shown}`, which is not sha256: followed by 64 hexadecimal digits"),
        )
    })
}

/// Whether a name looks like the seven digits that Git would show of a hash, or a few more.
fn may_be_start_of_digest(image: &ImageReference) -> bool {
    let text = image.to_string();
    text.len() >= 7 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_of(image: &ImageReference) -> impl Fn(&Puller) -> bool {
    let name = image.name();
    // The search has only returned repositories that the name may mean.
    let end = image.namespace.is_none().then(|| format!("/{name}"));
    let tag = image.reference.as_ref().and_then(Reference::tag);
    move |puller| {
        let is_named = puller.name == name || end.as_ref().is_some_and(|end| puller.name.ends_with(end));
        // A name that was recorded without a host matches every host.
        (is_named || puller.name == image.repository.as_str())
            && tag.is_none_or(|tag| puller.tags.contains(tag.as_str()))
    }
}

/// The decisions that hold in a group, or in any.
pub(crate) fn decisions(all: &Configuration, group: Option<GroupId>) -> impl Iterator<Item = &DigestDecision> {
    all.decisions
        .iter()
        .filter(move |decision| !decision.is_marker() && group.is_none_or(|group| decision.holds_in(group)))
}

/// Who has got one of `digests`, or a digest that was recalled with one. Without digests, `search` alone decides.
pub(crate) async fn pullers(
    call: &ReportCall,
    configuration: &Configuration,
    digests: &[Digest],
    search: PullersQuery,
) -> Result<Pullers, ApiError> {
    let slot = call.services.usage_reports.take(&call.caller.group).await;
    call.services.statistics.flush().await;
    let mut found = FoundPullers::default();
    let batches = queries(&search, digests, &Vec::from_iter(decisions(configuration, search.group)));
    for query in batches {
        found.add(call.common.newest_available(&query).await?);
        if found.page.is_cut {
            break;
        }
    }
    drop(slot);

    let mut page = found.page;
    let uncertainty = pullers_in_period::narrow(call, &mut page, &search).await;

    // No gateway has served a digest since its recall.
    let mut recalled_at = HashMap::new();
    for recall in configuration.decisions.iter().filter(|decision| decision.kind == DecisionKind::Recalled) {
        if recall.only_group().is_none_or(|group| Some(group) == search.group) {
            recalled_at.entry(recall.digest).or_insert(recall.at);
        }
    }
    let ends = digests.iter().map(|digest| recalled_at.get(digest).copied().unwrap_or(search.to));
    let until = ends.max().unwrap_or(search.to);
    let mut missing = reasons_for_gaps(call, &page, search.from, until);
    missing.extend(uncertainty);
    let (pullers, refused) =
        (sum(page.rows, &page.recalled, configuration), sum(page.refusals, &page.recalled, configuration));
    Ok(Pullers { missing, digest: None, decision: None, scans: None, pullers, refused, machines: None })
}

/// The reasons why pulls between the times `from` and `until` may be missing.
fn reasons_for_gaps(call: &ReportCall, page: &PullersPage, from: Timestamp, until: Timestamp) -> Vec<String> {
    let oldest = call.now().before(limits::PULLERS_KEPT);
    let is_in_period = |at: Timestamp| at > from.max(oldest);

    let mut missing = Vec::new();
    if Timestamp(0) < from && from < oldest {
        missing.push("Pull records are kept for only 90 days.".to_owned());
    }
    if page.is_cut {
        missing.push(
            "There are too many pulls for one response. Narrow the search to an image, a team or a shorter period."
                .to_owned(),
        );
    }
    if let Some(at) = page.dropped_at
        && is_in_period(at)
    {
        missing.push(format!(
            "Some pulls were not recorded because the record limit was reached, most recently at {}.",
            time_text(at)
        ));
    }
    if let Some(at) = page.restored_at
        && is_in_period(at)
    {
        let at = time_text(at);
        missing.push(format!(
            "A backup was restored at {at}. Pulls from shortly before the restore are only in the audit log."
        ));
    }

    let first_pull = page.rows.iter().map(|row| row.counts.first_pulled_at).min().flatten().unwrap_or_default();
    let lost_in_period = page.lost_gateways.iter().filter(|lost| is_in_period(lost.at) && lost.at >= first_pull);
    if let Some(lost) = lost_in_period.max_by_key(|lost| lost.at) {
        let at = time_text(lost.at);
        missing.push(format!(
            "A gateway that is killed loses up to a minute of pulls. The last gateway to lose contact was {}, at {at}.",
            lost.gateway
        ));
    }

    let session = &call.services.session;
    let fleet = session.fleet();
    if session.is_unavailable() {
        missing.push("The metadata has no quorum, so the newest pulls are missing.".to_owned());
    }
    let others = fleet.gateways.iter().filter(|member| member.registration.gateway != *session.gateway());
    let unsent =
        others.filter_map(|member| member.report.as_ref()?.unsent_since).chain(call.services.statistics.unsent_since());
    if let Some(since) = unsent.min().filter(|since| *since < until) {
        missing.push(format!(
            "Some pulls since {} are not recorded yet; gateways report them every minute.",
            time_text(since)
        ));
    }
    missing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_digest_must_match_exactly_one_digest() {
        let (first, second) = (Digest::sha256(b"1"), Digest::sha256(b"2"));
        assert_eq!(only_match(&BTreeSet::from([first])), Ok(first));
        assert!(only_match(&BTreeSet::new()).unwrap_err().starts_with("matches no digest"));

        let ambiguous = only_match(&BTreeSet::from([first, second])).unwrap_err();
        assert!(ambiguous.contains(&first.to_string()) && ambiguous.contains(&second.to_string()), "{ambiguous}");
    }
}
