//! Lists of an upstream: the tags of a repository, and the referrers of a manifest.

use std::borrow::Cow;
use std::collections::HashSet;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderValue, StatusCode};
use roadstead_base::bounded_list::BoundedList;
use roadstead_base::http_exchange::HttpResponse;
use roadstead_base::limits::buffer_memory::Buffer;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::media_type::OCI_INDEX;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::offload::offload;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::manifest_requests::{self, FetchedManifest, Known, KnownMiss};
use super::pacing::RequestHash;
use super::referrers_index;
use super::send::UpstreamRequest;
use super::tag_list_filter::TagListFilter;
use crate::client::UpstreamClient;
use crate::error::{MissKind, Result, UpstreamAnswer, UpstreamFault, UpstreamMiss};
use crate::protocol::deadline::Deadline;
use crate::protocol::headers::header;
use crate::protocol::link_header;
use crate::protocol::response_body::read_filtered;
use crate::protocol::status::web_page;
use crate::request_kind::{Purpose, RequestKind};

const TAGS_PATH: &str = "tags/list";
/// Tags requested per page. Docker Hub and Quay return at most 100, others any number.
const TAGS_PAGE: usize = 1000;
/// Most tags of one repository. The largest public ones have tens of thousands. A tag takes about 50 bytes of memory.
const TAGS_MAX: usize = 200_000;
/// Most pages of a list: 20,000 tags if a registry returns 100 per page.
const LISTING_PAGES_MAX: usize = 200;
/// Largest list, all pages together. 100,000 tags of 40 characters are 4 MiB.
const LISTING_MAX_BYTES: u64 = 8 * 1024 * 1024;
/// Largest tag list, including the parts that [`TagListFilter`] drops. At Google, this is about 500,000 manifests.
const UNFILTERED_TAGS_MAX_BYTES: u64 = 128 * 1024 * 1024;

#[derive(Deserialize)]
struct TagPage<'a> {
    name: Option<IgnoredAny>,
    // Some registries send `null` for a repository without tags.
    #[serde(default, borrow)]
    tags: Option<PageTags<'a>>,
}

/// The tags of one page. The number of parsed tags is bounded, because an 8 MiB body can hold millions of empty
/// strings. One more than `TAGS_MAX` is kept, to detect that the limit is exceeded.
type PageTags<'a> = BoundedList<Text<'a>, { TAGS_MAX + 1 }>;

/// A JSON string that is borrowed from the response body unless it contains escapes. This saves allocations, because a
/// list may have hundreds of thousands of tags.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// Parses one page. `earlier_tags` is the number of tags on earlier pages.
fn read_tags(body: &[u8], earlier_tags: usize) -> Result<Vec<Tag>> {
    let page = match serde_json::from_slice::<TagPage<'_>>(body) {
        Ok(page) if page.name.is_some() || page.tags.is_some() => page,
        _ => return Err(UpstreamFault::bad_answer("the response is not a valid JSON tag list")),
    };

    let names = page.tags.unwrap_or_default().0;
    if earlier_tags + names.len() > TAGS_MAX {
        return Err(UpstreamFault::BadAnswer(format!("the list has more than {} tags", TAGS_MAX)));
    }
    Ok(names.into_iter().filter_map(|Text(name)| name.parse().ok()).collect())
}

/// The queries of the pages that were requested, to detect a loop.
#[derive(Default)]
struct VisitedPages(HashSet<String>);

impl VisitedPages {
    /// Records the query of the next page, and returns it. Fails if that page was already requested, or if there are
    /// too many pages.
    fn visit(&mut self, next: String) -> Result<String> {
        if !self.0.insert(next.clone()) {
            return Err(bad_link("it leads back to an earlier page"));
        }
        if self.0.len() >= LISTING_PAGES_MAX {
            return Err(UpstreamFault::BadAnswer(format!("the list has more than {} pages", LISTING_PAGES_MAX)));
        }
        Ok(next)
    }
}

/// All tags of a repository, in the upstream's order, without invalid ones.
pub async fn tags(
    client: &UpstreamClient,
    view: &UpstreamView,
    repository: &RepositoryName,
    deadline: &Deadline,
) -> Result<UpstreamAnswer<Vec<Tag>>> {
    let query = format!("n={TAGS_PAGE}");
    let first_page = RequestHash::new(view, RequestKind::TagsList, repository, (TAGS_PATH, Some(&query)));
    let began = client.clock.monotonic();

    // The fault of a body or of a later page counts for the whole list.
    tag_pages(client, view, repository, query, deadline).await.inspect_err(|fault| {
        client.pacing.record(first_page, fault, client.clock.monotonic().since(began), false);
    })
}

async fn tag_pages(
    client: &UpstreamClient,
    view: &UpstreamView,
    repository: &RepositoryName,
    first_query: String,
    deadline: &Deadline,
) -> Result<UpstreamAnswer<Vec<Tag>>> {
    let mut tags = Vec::new();
    let mut total_bytes = 0;
    let mut unfiltered_bytes = 0;
    let mut visited = VisitedPages::default();
    let mut query = Some(visited.visit(first_query)?);

    loop {
        let mut request = UpstreamRequest::new(RequestKind::TagsList, repository, TAGS_PATH.to_owned(), deadline);
        request.query = query.take();
        let is_first_page = total_bytes == 0;
        let has_page_size = is_first_page && request.query.is_some();

        let response =
            match request.send(client, view).await {
                Ok(UpstreamAnswer::Here(response)) => response,
                Ok(UpstreamAnswer::NotHere(miss)) if is_first_page => return Ok(UpstreamAnswer::NotHere(miss)),
                Ok(UpstreamAnswer::NotHere(_)) => return Err(bad_link("its page is missing")),
                // The registry refuses the page size. The request is repeated without `n`, so that the registry chooses the
                // size.
                Err(UpstreamFault::Status {
                    status: StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE, ..
                }) if has_page_size => continue,
                Err(fault) => return Err(fault),
            };

        let next = link_header::next(&response.headers).map_err(bad_link)?;
        let filter = tag_page_filter(&mut unfiltered_bytes);
        let body = read_page(response, client.buffer(view), &mut total_bytes, deadline, filter).await?;

        // This runs outside the async worker threads, because it may parse megabytes of JSON.
        let earlier_tags = tags.len();
        let page = offload(move || read_tags(&body, earlier_tags)).await;
        tags.extend(page.map_err(|_| UpstreamFault::bad_answer("the tag list could not be parsed"))??);

        let Some(next) = next else { return Ok(UpstreamAnswer::Here(tags)) };
        query = Some(visited.visit(next)?);
    }
}

/// The filter for one page of a tag list. `unfiltered_bytes` counts the bytes of all pages, and is limited.
fn tag_page_filter(unfiltered_bytes: &mut u64) -> impl FnMut(Bytes) -> Result<Bytes> {
    let mut filter = TagListFilter::default();
    move |chunk| {
        *unfiltered_bytes += chunk.len() as u64;
        if *unfiltered_bytes > UNFILTERED_TAGS_MAX_BYTES {
            return Err(UpstreamFault::BadAnswer(format!("the list is larger than {UNFILTERED_TAGS_MAX_BYTES} bytes")));
        }
        Ok(filter.apply(&chunk).into())
    }
}

/// What an upstream answered when it was last asked for the referrers of a manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastReferrers {
    Unknown,
    Listed,
    Missing,
}

/// Fetches the referrers of a manifest as one image index, from the referrers API or else from the fallback tag.
/// Returns `NotHere` if there are none.
///
/// A 401, a 403 or an HTML page from the referrers API normally counts as "API not supported". If the upstream has
/// listed referrers before, it is more likely a temporary failure. It is then returned as an error
/// unless the fallback tag exists, so that the earlier list is kept.
pub async fn referrers(
    client: &UpstreamClient,
    view: &UpstreamView,
    repository: &RepositoryName,
    subject: &Digest,
    last: LastReferrers,
    deadline: &Deadline,
) -> Result<UpstreamAnswer<FetchedManifest>> {
    let kind = if last == LastReferrers::Unknown { RequestKind::Referrers } else { RequestKind::ReferrersRevalidation };
    let (mut pages, api_fault) = match referrers_by_api(client, view, repository, subject, kind, deadline).await {
        Ok(pages) => (pages, None),
        Err(fault) if may_be_unsupported(&fault) => (Vec::new(), Some(fault)),
        Err(fault) => return Err(fault),
    };

    if pages.is_empty() {
        let tag = Reference::Tag(Tag::referrers_fallback(subject));
        // Docker asks for referrers in every pull, and a registry may count a GET as a pull even if it ends in 404.
        if last == LastReferrers::Missing {
            let miss = Some(KnownMiss { kind: MissKind::NotFound, needs_new_token: false });
            let known = Known { has_fallback: true, miss };
            let head = manifest_requests::head_again(client, view, repository, &tag, known, deadline).await?;
            if let UpstreamAnswer::NotHere(miss) = head {
                return Ok(UpstreamAnswer::NotHere(miss));
            }
        }

        match manifest_requests::get(client, view, repository, &tag, Purpose::Optional, deadline).await? {
            UpstreamAnswer::Here(index) => pages.push(index.bytes),
            UpstreamAnswer::NotHere(miss) => {
                if last == LastReferrers::Listed
                    && let Some(fault) = api_fault
                {
                    return Err(fault);
                }
                return Ok(UpstreamAnswer::NotHere(miss));
            }
        }
    }

    // This runs outside the async worker threads, because it may parse megabytes of JSON.
    let merged = offload(move || referrers_index::of_pages(&pages)).await;
    let bytes = match merged {
        Ok(Ok(Some(bytes))) => bytes,
        Ok(Ok(None)) => return Ok(UpstreamAnswer::NotHere(UpstreamMiss::NOT_FOUND)),
        _ => return Err(UpstreamFault::bad_answer("the list of referrers is not an image index of at most 4 MiB")),
    };

    let media_type = OCI_INDEX.parse().expect("a valid media type");
    Ok(UpstreamAnswer::Here(FetchedManifest { digest: Digest::sha256(&bytes), bytes, media_type, etag: None }))
}

/// Fetches all pages of a manifest's referrers from the referrers API. Empty if the upstream does not have that API.
async fn referrers_by_api(
    client: &UpstreamClient,
    view: &UpstreamView,
    repository: &RepositoryName,
    subject: &Digest,
    kind: RequestKind,
    deadline: &Deadline,
) -> Result<Vec<Bytes>> {
    let mut pages = Vec::new();
    let mut total_bytes = 0;
    let mut visited = VisitedPages::default();
    let mut query: Option<String> = None;

    loop {
        let mut request = UpstreamRequest::new(kind, repository, format!("referrers/{subject}"), deadline);
        request.query = query;
        request.headers.insert(ACCEPT, HeaderValue::from_static(OCI_INDEX));

        let is_first_page = pages.is_empty();
        let answer = request.send(client, view).await;
        let response = if is_first_page {
            let Some(response) = first_referrers_page(answer)? else { return Ok(Vec::new()) };
            response
        } else {
            let UpstreamAnswer::Here(response) = answer? else { return Err(bad_link("its page is missing")) };
            response
        };

        let next = link_header::next(&response.headers).map_err(bad_link)?;
        let body = read_page(response, client.buffer(view), &mut total_bytes, deadline, Ok).await?;
        pages.push(body);

        let Some(next) = next else { return Ok(pages) };
        query = Some(visited.visit(next)?);
    }
}

/// Interprets the answer to the first request to the referrers API. Returns `None` if the upstream does not seem to
/// have that API. If a proxy is in fact failing all requests, the following request for the fallback tag reports the
/// error.
fn first_referrers_page(answer: Result<UpstreamAnswer<HttpResponse>>) -> Result<Option<HttpResponse>> {
    match answer {
        Ok(UpstreamAnswer::Here(response)) if is_index(&response) => Ok(Some(response)),
        Ok(UpstreamAnswer::Here(_)) => Ok(None),
        Ok(UpstreamAnswer::NotHere(miss)) if miss.kind == MissKind::NotFound => Ok(None),
        Ok(UpstreamAnswer::NotHere(miss)) => {
            Err(UpstreamFault::explained(StatusCode::FORBIDDEN, None, miss.explanation))
        }
        Err(fault) if is_unsupported(&fault) => Ok(None),
        Err(fault) => Err(fault),
    }
}

/// Reads one page, within the remaining size limit of the list.
async fn read_page(
    response: HttpResponse,
    buffer: Buffer,
    total_bytes: &mut u64,
    deadline: &Deadline,
    filter: impl FnMut(Bytes) -> Result<Bytes>,
) -> Result<Bytes> {
    if response.status != StatusCode::OK {
        return Err(UpstreamFault::of_status(response.status, None));
    }

    let bytes_left = LISTING_MAX_BYTES - *total_bytes;
    let read = tokio::time::timeout(deadline.remaining(), read_filtered(response, buffer, bytes_left, "list", filter));
    let body = read.await.map_err(|_| deadline.over())??;
    *total_bytes += body.len() as u64;
    Ok(body)
}

/// Whether a fault means that the registry has no referrers API. Registries report that with various statuses.
fn is_unsupported(fault: &UpstreamFault) -> bool {
    match fault {
        UpstreamFault::Status { status, retry_after: None, .. } | UpstreamFault::RedirectTarget(status, _) => {
            matches!(status.as_u16(), 400 | 404..=406 | 410 | 501)
        }
        _ => false,
    }
}

/// Whether a fault can mean either that the registry has no referrers API, or that it is failing temporarily.
fn may_be_unsupported(fault: &UpstreamFault) -> bool {
    match fault {
        UpstreamFault::Status { status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, .. } => true,
        _ => *fault == web_page(),
    }
}

fn is_index(response: &HttpResponse) -> bool {
    header(&response.headers, &CONTENT_TYPE).unwrap_or(OCI_INDEX).contains("json")
}

fn bad_link(reason: &str) -> UpstreamFault {
    UpstreamFault::BadAnswer(format!("the list has an unusable Link header: {reason}"))
}

#[cfg(test)]
#[path = "list_requests_tests.rs"]
mod tests;
