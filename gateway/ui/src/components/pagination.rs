//! The part of a long list that a page shows, and the links to the other parts.

use std::ops::Range;

use askama::Template;

use crate::fields::Fields;
use crate::format::{count, counted};

/// The visible range of a paginated table. It renders as the navigation line below the table, or as nothing if all rows
/// are shown.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{% if !links.is_empty() %}<p class="more">{% if !position.is_empty() %}<span>{{ position }}</span>{% endif -%}
        <span class="row">{% for (label, link) in links %}<a href="{{ link }}">{{ label }}</a>{% endfor %}</span></p>{% endif %}"#
)]
pub struct Pager {
    range: Range<usize>,
    position: String,
    links: Vec<(String, String)>,
}

html_safe!(Pager);

impl Pager {
    pub const ROWS: usize = 50;

    /// Selects one page of a list with `total` rows. `name` is the query parameter that holds the page number. It is
    /// also the HTML `id` of the list's heading.
    pub fn page(path: &str, query: &Fields, name: &str, total: usize) -> Self {
        let last = total.div_ceil(Self::ROWS).max(1);
        let number = query.parsed(name).unwrap_or(1).clamp(1, last);
        let range = (number - 1) * Self::ROWS..total.min(number * Self::ROWS);

        let mut links = Vec::new();
        if number > 1 {
            links.push((format!("Previous {}", Self::ROWS), link(path, query, name, number - 1)));
        }
        if number < last {
            links.push((format!("Next {}", Self::ROWS.min(total - range.end)), link(path, query, name, number + 1)));
        }

        let [first, end, total] = [range.start + 1, range.end, total].map(|number| count(number as u64));
        Self { range, position: format!("{first} to {end} of {total}"), links }
    }

    /// Shows only the first `rows` rows, followed by a link such as "All 30 tags". If the query has a page number,
    /// shows that page instead. `name` (here `tags`) is both the noun in the link and the query parameter for the page
    /// number.
    pub fn first(rows: usize, path: &str, query: &Fields, name: &str, total: usize) -> Self {
        if query.has(name) || total <= rows {
            return Self::page(path, query, name, total);
        }

        let label = format!("All {}", counted(total as u64, name.trim_end_matches('s')));
        Self { range: 0..rows, position: String::new(), links: vec![(label, link(path, query, name, 1))] }
    }

    /// The links for page `number` of a list whose length is unknown, and of which only that page has been read.
    pub fn uncounted(path: &str, query: &Fields, name: &str, number: usize, has_next: bool) -> Self {
        let mut links = Vec::new();
        if number > 1 {
            links.push(("Previous".to_owned(), link(path, query, name, number - 1)));
        }
        if has_next {
            links.push(("Next".to_owned(), link(path, query, name, number + 1)));
        }
        Self { range: 0..Self::ROWS, position: format!("Page {number}"), links }
    }

    pub fn range(&self) -> Range<usize> {
        self.range.clone()
    }

    pub fn of<'a, T>(&self, list: &'a [T]) -> &'a [T] {
        list.get(self.range.clone()).unwrap_or_default()
    }
}

fn link(path: &str, query: &Fields, name: &str, number: usize) -> String {
    format!("{}#{name}", query.clone().with(name, number).link(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_shows_its_first_rows_and_then_fifty_a_page() {
        for (query, total, range, labels) in [
            ("", 0, 0..0, &[][..]),
            ("", 8, 0..8, &[]),
            ("", 120, 0..8, &["All 120 teams"]),
            ("teams=0", 120, 0..50, &["Next 50"]),
            ("teams=2", 120, 50..100, &["Previous 50", "Next 20"]),
            ("teams=18446744073709551615", 120, 100..120, &["Previous 50"]),
        ] {
            let pager = Pager::first(8, "/ui/adoption", &Fields::parse(query.as_bytes()), "teams", total);
            let found: Vec<&str> = pager.links.iter().map(|(label, _)| label.as_str()).collect();
            assert_eq!((pager.range.clone(), &found[..]), (range, labels), "{query}");
        }
    }
}
