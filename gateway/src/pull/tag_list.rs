//! The tags of a repository, in pages (distribution specification, "Listing Tags").

use http::HeaderValue;
use http::header::{CACHE_CONTROL, LINK, WARNING};
use roadstead_access::authorization::Candidate;
use roadstead_cache::listing::{ListPart, Lister};
use roadstead_cache::resolve::{Plan, ServeError};
use roadstead_proto::image::media_type::JSON;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::image::namespace::Namespace;
use serde::Serialize;

use super::respond;
use super::response::PullResponse;
use super::route::ListPage;

/// The distribution specification ("Warnings") has clients show this to their users.
const INCOMPLETE: &str = r#"299 - "the upstream is unavailable, so this list may be incomplete or out of date""#;

#[derive(Serialize)]
struct TagList<'a> {
    name: &'a str,
    tags: Vec<&'a str>,
}

/// Responds with one page of a repository's tags. `path` and `namespace` come from the request, and are repeated in the
/// link to the next page.
pub(super) async fn respond(
    lister: &Lister,
    plan: &Plan,
    candidate: &Candidate,
    page: &ListPage,
    path: &str,
    namespace: Option<&Namespace>,
) -> Result<PullResponse, ServeError> {
    let part = if page.after.is_some() { ListPart::Continuation } else { ListPart::Start };
    let list = lister.tags(candidate, part).await?;
    lister.note_served(plan, candidate, &list).await;
    let (tags, next) = select_page(&list.tags, page);

    let body = body(candidate.permit.repository(), tags);
    let mut response = respond::list(body.into(), JSON, list.status);
    if let Some(link) = next.and_then(|last| link(path, page.limit, namespace, last)) {
        response.headers_mut().insert(LINK, link);
    }
    if list.status.is_outage() {
        response.headers_mut().insert(WARNING, HeaderValue::from_static(INCOMPLETE));
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    Ok(PullResponse::new(response, list.status, None))
}

fn body(repository: &RepositoryName, tags: &[Tag]) -> Vec<u8> {
    let list = TagList { name: repository.as_str(), tags: tags.iter().map(Tag::as_str).collect() };
    serde_json::to_vec(&list).unwrap_or_default()
}

/// The requested page, and its last tag if more follow. `tags` are sorted.
fn select_page<'a>(tags: &'a [Tag], page: &ListPage) -> (&'a [Tag], Option<&'a Tag>) {
    let rest = match &page.after {
        None => tags,
        Some(after) => &tags[tags.partition_point(|tag| tag.as_str() <= after.as_str())..],
    };
    let selected = page.limit.map_or(rest, |limit| &rest[..limit.min(rest.len())]);
    let has_more = selected.len() < rest.len();
    (selected, if has_more { selected.last() } else { None })
}

/// The link to the next page. It is relative, so that it works behind any proxy. Tags and digits need no escaping.
fn link(path: &str, limit: Option<usize>, namespace: Option<&Namespace>, last: &Tag) -> Option<HeaderValue> {
    let limit = limit?;
    let namespace = namespace.map(|namespace| format!("&ns={namespace}")).unwrap_or_default();
    HeaderValue::from_str(&format!("<{path}?n={limit}&last={last}{namespace}>; rel=\"next\"")).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::pull::route::{self, Operation, PullRequest};

    fn tags(names: &[&str]) -> Vec<Tag> {
        names.iter().map(|name| name.parse().unwrap()).collect()
    }

    fn page(limit: Option<usize>, after: Option<&str>) -> ListPage {
        ListPage { limit, after: after.map(str::to_owned) }
    }

    #[test]
    fn pages() {
        let all = tags(&["1", "2", "B", "a"]);
        for (limit, after, expected, more) in [
            (None, None, &all[..], false),
            (Some(2), None, &all[..2], true),
            (Some(4), None, &all[..], false),
            (Some(2), Some("2"), &all[2..], false),
            (Some(1), Some("2"), &all[2..3], true),
            (Some(1), Some("A"), &all[2..3], true),
            (None, Some("z"), &[], false),
            (Some(0), None, &[], false),
        ] {
            let (selected, next) = select_page(&all, &page(limit, after));
            assert_eq!((selected, next.is_some()), (expected, more), "{limit:?} after {after:?}");
        }
    }

    proptest! {
        #[test]
        fn the_link_leads_to_the_next_page(
            registry in "(virtual_registries/container/[1-9]/)?",
            name in "[a-z0-9]{1,5}(/[a-z0-9]{1,5}){0,2}",
            limit: usize,
            namespace in proptest::option::of("[a-z][a-z.]{0,8}(:[0-9]{1,4})?|\\[::1\\]:5000"),
            last in "[a-zA-Z0-9_][a-zA-Z0-9._-]{0,9}",
        ) {
            let path = format!("/v2/{registry}{name}/tags/list");
            let namespace: Option<Namespace> = namespace.map(|text| text.parse().unwrap());
            let last: Tag = last.parse().unwrap();
            let link = link(&path, Some(limit), namespace.as_ref(), &last).unwrap();
            let target = link.to_str().unwrap().strip_prefix('<').unwrap().strip_suffix(">; rel=\"next\"").unwrap();
            let (link_path, query) = target.split_once('?').unwrap();
            prop_assert_eq!(link_path, &path);
            let Ok(PullRequest::Pull(pull)) = route::parse(&http::Method::GET, link_path, Some(query)) else { panic!("{target}") };
            prop_assert_eq!(pull.operation, Operation::Tags(page(Some(limit), Some(last.as_str()))));
            prop_assert_eq!((pull.repository.as_str(), pull.namespace), (&*name, namespace));
        }

        #[test]
        fn the_pages_together_are_the_whole_list(names in proptest::collection::btree_set("[a-zA-Z0-9_]{1,3}", 0..30), limit in 1usize..9) {
            let all: Vec<Tag> = names.iter().map(|name| name.parse().unwrap()).collect();
            let mut seen = Vec::new();
            let mut after = None;
            loop {
                let (selected, next) = select_page(&all, &ListPage { limit: Some(limit), after });
                seen.extend(selected.iter().cloned());
                match next {
                    None => break,
                    Some(last) => after = Some(last.to_string()),
                }
            }
            prop_assert_eq!(seen, all);
        }
    }
}
