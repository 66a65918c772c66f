//! Answers who has got a digest or an image, one page at a time, and says what the answer may lack.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use http::HeaderValue;
use roadstead_api::{self as api, Coverage, Puller, Pullers, PullersSubject, ScanCoverage, UsageFormat, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::decision::{DecisionKind, DigestDecision};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::{Digest, decode_hex, encode_hex};
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image_reference::ImageReference;
use roadstead_proto::limits;
use roadstead_proto::records::statistics::{PullerKey, PullersPage, PullersQuery, ScanTotals, UNKNOWN_DIGEST};
use roadstead_proto::text::{count, counted, list};
use roadstead_proto::time::Timestamp;
use roadstead_records::statistics::pullers::sum;
use tokio::time::Instant;

use super::filters::{INVALID_DIGEST, ordered_span, time};
use super::images::listing_of_all;
use super::usage::INCOMPLETE;
use super::{machines, pullers_in_period};
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::reply::{self, CsvExport, Reply};
use crate::router::Route;

/// The entries on a page, unless the caller sets a limit.
const LIMIT_DEFAULT: usize = 1000;
const MIGRATING: &str = "The records of the previous release are still being converted. Try again in a few minutes.";

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_PULLERS, show)]
}

async fn show(call: ReportCall, query: api::PullersQuery) -> Result<Reply<Pullers>, ApiError> {
    let configuration = call.configuration().await?;
    let search = Search::parse(&call, &configuration, &query).await?;
    let PullersQuery { group, from, to, .. } = search.query;
    let digest = search.query.digests.first().copied();

    let mut answer = search.page(&call, &configuration, query.cursor.as_deref()).await?;
    let is_whole = query.cursor.is_none() && answer.next_cursor.is_none();
    if is_whole && answer.is_empty() && search.image.as_ref().is_some_and(may_be_start_of_digest) {
        return Err(ApiError::field("image", INVALID_DIGEST));
    }

    answer.digest = digest.map(|digest| digest.to_string());
    if let Some(digest) = &answer.digest
        && query.with_machines == Some(true)
    {
        // One search of the audit log serves the tokens of all pages.
        let all = if is_whole { None } else { Some(search.all_pages(&call, &configuration).await?) };
        let pullers = &all.as_ref().unwrap_or(&answer).pullers;
        let group = group.map(|id| id.0);
        let before = time("machines_before", query.machines_before.as_deref(), false)?.map_or(to, |at| at.min(to));
        answer.machines = Some(machines::behind(&call, group, digest, pullers, from..before).await);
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

    if query.format == Some(UsageFormat::Csv) {
        return Ok(export(call, configuration, search, answer));
    }
    Reply::json(&answer)
}

/// A question about who pulled, whose answer may have several pages.
struct Search {
    query: PullersQuery,
    /// The nodes select the repositories that this name may mean, under any host.
    image: Option<ImageReference>,
}

impl Search {
    async fn parse(
        call: &ReportCall,
        configuration: &Configuration,
        request: &api::PullersQuery,
    ) -> Result<Self, ApiError> {
        let group = call.listed_group(configuration, request.group_id.as_ref())?;
        let (from, to) = ordered_span(call, request.from.as_deref(), request.to.as_deref())?;
        let is_export = request.format == Some(UsageFormat::Csv);
        let mut query = PullersQuery {
            group,
            team: request.team.clone().filter(|team| !team.is_empty()),
            from: if request.from.is_some() { from } else { Timestamp(0) },
            // The clock of another gateway may be ahead, so there is no end unless the caller sets one.
            to: if request.to.is_some() { to } else { Timestamp(u64::MAX) },
            now: call.now(),
            limit: request.limit.or(Some(if is_export { limits::PULLERS_PER_PAGE_MAX } else { LIMIT_DEFAULT })),
            ..PullersQuery::default()
        };

        let Some(text) = request.image.as_deref().map(str::trim) else { return Ok(Self { query, image: None }) };
        match PullersSubject::of(text) {
            PullersSubject::Digest(digest) => Ok(Self::of_digests(configuration, &[digest], query)),
            PullersSubject::ShortDigest(digits) => {
                let digest = expand(call, configuration, group, &digits).await?;
                Ok(Self::of_digests(configuration, &[digest], query))
            }
            PullersSubject::InvalidDigest => Err(ApiError::field("image", INVALID_DIGEST)),
            PullersSubject::Finding => {
                query.finding = Some(text.to_owned());
                Ok(Self { query, image: None })
            }
            PullersSubject::Image => {
                let image: ImageReference = text.parse().map_err(|error| ApiError::field("image", error))?;
                // The host of an upstream may have a path, so the repository may be any end of the name.
                let path = &image.repository;
                let ends = std::iter::successors(path.without_first_segment(), RepositoryName::without_first_segment);
                query.repositories = ends.chain([path.clone()]).chain(path.official()).collect();
                query.tag = image.reference.as_ref().and_then(Reference::tag).cloned();
                Ok(Self { query, image: Some(image) })
            }
        }
    }

    /// Asks who has got one of `digests`, or a digest that was recalled with one.
    fn of_digests(configuration: &Configuration, digests: &[Digest], query: PullersQuery) -> Self {
        let named = BTreeSet::from_iter(digests);
        let caused = decisions(configuration, query.group)
            .filter(|decision| decision.cause.is_some_and(|cause| named.contains(&cause)));
        let recalled_too = caused.map(|decision| decision.digest).collect();
        Self { query: PullersQuery { digests: digests.to_vec(), recalled_too, ..query }, image: None }
    }

    /// The page at `cursor`. If the filters leave it empty, the following ones are read too, as far as time allows.
    async fn page(
        &self,
        call: &ReportCall,
        configuration: &Configuration,
        cursor: Option<&str>,
    ) -> Result<Pullers, ApiError> {
        let end = Instant::now() + limits::SCAN_TIMEOUT;
        let mut answer = self.read(call, configuration, cursor).await?;
        while answer.is_empty()
            && Instant::now() < end
            && let Some(cursor) = answer.next_cursor.take()
        {
            answer.extend(self.read(call, configuration, Some(&cursor)).await?);
        }
        Ok(answer)
    }

    async fn all_pages(&self, call: &ReportCall, configuration: &Configuration) -> Result<Pullers, ApiError> {
        let mut answer = self.read(call, configuration, None).await?;
        while let Some(cursor) = answer.next_cursor.take() {
            answer.extend(self.read(call, configuration, Some(&cursor)).await?);
        }
        Ok(answer)
    }

    /// Asks a node once.
    async fn read(
        &self,
        call: &ReportCall,
        configuration: &Configuration,
        cursor: Option<&str>,
    ) -> Result<Pullers, ApiError> {
        let invalid = || ApiError::field("cursor", "is not valid. Pass the `next_cursor` of the previous response");
        let after = cursor.map(|text| decode_hex(text).ok_or_else(invalid)).transpose()?;
        let query = PullersQuery { after, ..self.query.clone() };

        let slot = call.services.usage_reports.take(&call.caller.group).await;
        let from = query.from.max(call.now().before(limits::PULLERS_KEPT));
        let coverage = call.common.completeness.of_counts(from..self.served_until(configuration)).await;
        let mut page = call.common.newest_available(&query).await?;
        drop(slot);

        let uncertainty = pullers_in_period::narrow(call, &mut page, &query).await;
        let coverage = Coverage::from(&coverage.with_limit(page.dropped_at, from));
        let mut missing = coverage.gap_sentences();
        // The other gateways always lag a little, but this one has just tried to report everything.
        if coverage.pending_gateways.contains(&call.services.session.gateway().0) {
            missing.push("The newest pulls at this gateway are not recorded yet; try again in a minute.".to_owned());
        }
        missing.extend(limits_of_search(call, &page, query.from));
        missing.extend(uncertainty);
        missing.extend(page.scans.iter().flat_map(gaps_in_scans));

        // A direct pull of a tag may have got any digest, so a search for digests lists it only as possible.
        let is_for_digests = !query.digests.is_empty() || query.finding.is_some();
        let is_pull = |key: &PullerKey| key.is_direct() && !(is_for_digests && key.digest == UNKNOWN_DIGEST);
        page.rows.extend(page.refusals.extract_if(.., |row| is_pull(&row.key)));

        let mut answer = Pullers {
            missing,
            coverage,
            scans: page.scans.map(|scans| ScanCoverage { images_in_use: scans.images, unscanned: scans.unscanned }),
            pullers: sum(page.rows, &page.recalled, configuration),
            refused: sum(page.refusals, &page.recalled, configuration),
            next_cursor: page.next.as_deref().map(encode_hex),
            ..Pullers::default()
        };
        if let Some(image) = &self.image {
            answer.pullers.retain(is_of(image));
            answer.refused.retain(is_of(image));
        }
        Ok(answer)
    }

    /// The end of the time in which a pull could be missing. No gateway has served a digest since its recall.
    fn served_until(&self, configuration: &Configuration) -> Timestamp {
        let PullersQuery { group, to, ref digests, .. } = self.query;
        let mut recalled_at = HashMap::new();
        for recall in configuration.decisions.iter().filter(|decision| decision.kind == DecisionKind::Recalled) {
            if recall.only_group().is_none_or(|only| Some(only) == group) {
                recalled_at.entry(recall.digest).or_insert(recall.at.after(Duration::from_millis(1)));
            }
        }
        digests.iter().map(|digest| recalled_at.get(digest).copied().unwrap_or(to)).max().unwrap_or(to)
    }
}

/// Everyone who has got one of `digests`, or a digest that was recalled with one.
pub(crate) async fn pullers(
    call: &ReportCall,
    configuration: &Configuration,
    digests: &[Digest],
    query: PullersQuery,
) -> Result<Pullers, ApiError> {
    let query = PullersQuery { limit: Some(limits::PULLERS_PER_PAGE_MAX), ..query };
    Search::of_digests(configuration, digests, query).all_pages(call, configuration).await
}

/// Streams `first` and all following pages as CSV. The headers can only say what `first` lacks. If a later page lacks
/// something, the export ends with that reason instead.
fn export(call: ReportCall, configuration: Arc<Configuration>, search: Search, first: Pullers) -> Reply<Pullers> {
    let lacks_machines = first.machines.as_ref().is_some_and(|machines| machines.looked_back_to.is_some());
    let is_incomplete = !first.missing.is_empty() || lacks_machines;
    let headers = is_incomplete.then(|| (INCOMPLETE, HeaderValue::from_static("true"))).into_iter().collect();

    let end = call.until_end();
    let shared = Arc::new((call, configuration, search, first.machines.clone()));
    let others = stream::try_unfold((first.next_cursor.clone(), None::<String>), move |(cursor, gap)| {
        let shared = Arc::clone(&shared);
        async move {
            let (call, configuration, search, machines) = &*shared;
            let Some(cursor) = cursor else {
                let unannounced = gap.filter(|_| !is_incomplete);
                return unannounced.map_or(Ok(None), |gap| Err(format!("of this: {}", gap.trim_end_matches('.'))));
            };

            let page = search.read(call, configuration, Some(&cursor)).await;
            let page = page.map_err(|_| "the metadata is unavailable".to_owned())?;
            let state = (page.next_cursor.clone(), gap.or_else(|| page.missing.first().cloned()));
            Ok(Some((Pullers { machines: machines.clone(), ..page }, state)))
        }
    });
    reply::export::csv_pages(stream::iter([Ok(first)]).chain(others).boxed(), end).with(headers)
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

    if matches.is_empty() && pulled.is_migrating {
        return Err(ApiError::field("image", format_args!("matches no digest so far. {MIGRATING}")));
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

/// The reasons why a search for a finding may have missed images.
fn gaps_in_scans(scans: &ScanTotals) -> Vec<String> {
    let mut missing = Vec::new();
    if scans.unscanned > 0 {
        let in_use = counted(scans.images, "image");
        missing.push(format!("There is no current scan for {} of the {in_use} in use.", count(scans.unscanned)));
    }
    if scans.has_truncated {
        missing.push("The least severe findings of some images were dropped, because there were too many.".to_owned());
    }
    missing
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

/// The reasons why a search from `from` on may have missed pulls that were recorded.
fn limits_of_search(call: &ReportCall, page: &PullersPage, from: Timestamp) -> Vec<String> {
    let oldest = call.now().before(limits::PULLERS_KEPT);

    let mut missing = Vec::new();
    if Timestamp(0) < from && from < oldest {
        missing.push("Pull records are kept for only 90 days.".to_owned());
    }
    if page.is_cut {
        missing.push(
            "The digests are in too many repositories or indexes to follow them all. Also search by the image's name."
                .to_owned(),
        );
    }
    if page.is_migrating {
        missing.push(MIGRATING.to_owned());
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
