//! Bars of shares, and the strip of 24 hours. They are SVG, because the content security policy forbids the attribute `style`.

use askama::Template;

use crate::format::share;

/// Shares of a whole, side by side. The numbers stand beside it, so assistive technology skips it.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<svg class="bar" aria-hidden="true">{% if has_track %}<rect width="100%" height="100%" class="f-line"/>{% endif %}
        {%- for (start, width, class) in parts %}<rect x="{{ start|fmt("{:.1}") }}%" width="{{ width|fmt("{:.1}") }}%" height="100%" class="{{ class }}"/>{% endfor -%}
        </svg>"#
)]
pub struct Bar {
    has_track: bool,
    parts: Vec<(f64, f64, &'static str)>,
}

impl Bar {
    /// Parts of a total, each with a fill class such as `f-accent`.
    pub fn of_total(total: u64, parts: &[(u64, &'static str)]) -> Self {
        let mut start = 0.0;
        let parts = parts.iter().map(|&(part, class)| {
            let width = share(part, total) * 100.0;
            start += width;
            (start - width, width, class)
        });
        Self { has_track: true, parts: parts.collect() }
    }

    /// Compares a row with the largest one.
    pub fn compared(value: u64, largest: u64) -> Self {
        Self { has_track: false, ..Self::of_total(largest, &[(value, "f-accent")]) }
    }
}

/// The last 48 half hours. Only faults have a colour.
#[derive(Default, Template)]
#[template(
    ext = "html",
    source = r#"<svg class="strip" viewBox="0 0 144 16" preserveAspectRatio="none" role="img" aria-label="{{ faults.len() }} of 48 half hours with faults">
        {#- #}<path d="M0 8H144" class="ticks"/>
        {%- for (index, class) in faults %}<rect x="{{ index * 3 }}" width="2" height="16" class="{{ class }}"/>{% endfor -%}
        </svg>"#
)]
pub struct Strip {
    /// The half hour, from 0 for the oldest, and its fill class.
    pub faults: Vec<(u64, &'static str)>,
}

html_safe!(Bar, Strip);
