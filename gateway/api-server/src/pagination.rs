//! Pagination of lists, with the parameters and headers of GitLab's API.

use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use roadstead_proto::limits;

/// The default number of entries per page, as in GitLab's API.
const PER_PAGE_DEFAULT: u64 = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PageParams {
    /// The page number, starting at 1.
    pub(super) page: u64,
    pub(super) per_page: u64,
}

/// What is known about the length of the whole list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ListExtent {
    pub(super) has_next: bool,
    /// The number of entries in the whole list. `None` if they were not counted.
    pub(super) total: Option<u64>,
}

impl PageParams {
    /// The requested page. An invalid number is replaced by the nearest valid one, as in GitLab.
    pub(super) fn new(page: Option<i64>, per_page: Option<i64>) -> Self {
        let nearest = |number: i64| u64::try_from(number).unwrap_or(0).max(1);
        Self {
            page: page.map_or(1, nearest),
            per_page: per_page.map_or(PER_PAGE_DEFAULT, nearest).min(limits::PER_PAGE_MAX as u64),
        }
    }

    /// Returns the entries of `all` that are on this page. Only these are passed to `render`, because a list may have
    /// thousands of entries.
    pub(super) fn cut<T, B>(self, all: impl IntoIterator<Item = T>, render: impl Fn(T) -> B) -> (Vec<B>, ListExtent) {
        let skip = (self.page - 1).saturating_mul(self.per_page);
        let until = skip.saturating_add(self.per_page);

        let mut entries = Vec::new();
        let mut total = 0;
        for entry in all {
            if (skip..until).contains(&total) {
                entries.push(render(entry));
            }
            total += 1;
        }
        (entries, ListExtent { has_next: until < total, total: Some(total) })
    }

    /// Builds the pagination headers of a response. `base` is the URL at which clients reach this gateway.
    pub(super) fn headers(self, extent: ListExtent, base: &str, uri: &Uri) -> HeaderMap {
        let Self { page, per_page } = self;
        let pages = extent.total.map(|total| total.div_ceil(per_page).max(1));
        let next = extent.has_next.then_some(page + 1);
        let previous = page.checked_sub(1).filter(|page| *page > 0);
        let text = |number: Option<u64>| number.map(|number| number.to_string()).unwrap_or_default();

        let mut headers = HeaderMap::new();
        let mut put = |name: &'static str, value: String| {
            if let Ok(value) = HeaderValue::from_str(&value) {
                headers.insert(HeaderName::from_static(name), value);
            }
        };
        put("x-page", page.to_string());
        put("x-per-page", per_page.to_string());
        put("x-next-page", text(next));
        put("x-prev-page", text(previous));
        if extent.total.is_some() {
            put("x-total", text(extent.total));
            put("x-total-pages", text(pages));
        }

        let others = [(next, "next"), (previous, "prev"), (Some(1), "first"), (pages, "last")];
        let links = others.into_iter().filter_map(|(page, relation)| {
            Some(format!("<{base}{}>; rel=\"{relation}\"", page_url(uri, page?, per_page)))
        });
        put("link", links.collect::<Vec<_>>().join(", "));
        headers
    }
}

/// The URL of another page of the same call. A token in the query is left out, because links end up in logs.
fn page_url(uri: &Uri, page: u64, per_page: u64) -> String {
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    for (name, value) in url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()) {
        if !matches!(name.as_ref(), "page" | "per_page") && !crate::presented_token::is_credential(&name) {
            query.append_pair(&name, &value);
        }
    }
    query.append_pair("page", &page.to_string()).append_pair("per_page", &per_page.to_string());
    format!("{}?{}", uri.path(), query.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(page: u64, per_page: u64, entries: usize, uri: &str) -> HeaderMap {
        let page = PageParams { page, per_page };
        let (_, extent) = page.cut(vec![(); entries], |()| ());
        page.headers(extent, "http://h", &uri.parse().unwrap())
    }

    #[test]
    fn headers_lead_through_the_pages() {
        let headers = headers(2, 2, 5, "/api/v4/x?search=a&private_token=secret&page=2&per_page=2");
        for (name, value) in [
            ("x-page", "2"),
            ("x-per-page", "2"),
            ("x-next-page", "3"),
            ("x-prev-page", "1"),
            ("x-total", "5"),
            ("x-total-pages", "3"),
        ] {
            assert_eq!(headers[name], value, "{name}");
        }
        let link = headers["link"].to_str().unwrap();
        assert!(link.contains("<http://h/api/v4/x?search=a&page=3&per_page=2>; rel=\"next\""), "{link}");
        assert!(link.contains("page=3&per_page=2>; rel=\"last\"") && !link.contains("secret"), "{link}");
    }

    #[test]
    fn an_empty_list_has_one_page() {
        let headers = headers(1, 20, 0, "/api/v4/x");
        assert_eq!((&headers["x-total"], &headers["x-total-pages"]), (&"0".parse().unwrap(), &"1".parse().unwrap()));
        assert_eq!((&headers["x-next-page"], &headers["x-prev-page"]), (&"".parse().unwrap(), &"".parse().unwrap()));
    }

    #[test]
    fn a_page_far_out_is_empty() {
        let page = PageParams { page: u64::MAX, per_page: 100 };
        assert_eq!(page.cut([1, 2], |number| number), (vec![], ListExtent { has_next: false, total: Some(2) }));
    }

    #[test]
    fn only_what_is_shown_is_rendered() {
        let rendered = std::cell::Cell::new(0);
        let render = |number: u64| {
            rendered.set(rendered.get() + 1);
            number
        };
        let page = PageParams { page: 3, per_page: 2 };
        assert_eq!(page.cut(1..=1000, render), (vec![5, 6], ListExtent { has_next: true, total: Some(1000) }));
        assert_eq!(rendered.get(), 2);
    }
}
