//! Bars that show proportions, and a strip that shows an upstream's failed requests of the last 24 hours. They are SVG,
//! because the content security policy forbids the attribute `style`.

use askama::Template;

use crate::format::share;

/// A bar that shows parts of a whole side by side. It is hidden from screen readers, because the page shows the numbers
/// next to it.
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
    /// A bar that shows `parts` as shares of `total`. Each part is a value and a CSS fill class such as `f-accent`.
    pub fn of_total(total: u64, parts: &[(u64, &'static str)]) -> Self {
        let mut start = 0.0;
        let parts = parts.iter().map(|&(part, class)| {
            let width = share(part, total) * 100.0;
            start += width;
            (start - width, width, class)
        });
        Self { has_track: true, parts: parts.collect() }
    }

    /// A bar for a table row, whose length is `value` relative to the largest value in the table.
    pub fn compared(value: u64, largest: u64) -> Self {
        Self { has_track: false, ..Self::of_total(largest, &[(value, "f-accent")]) }
    }
}

/// A timeline of the last 24 hours in 48 half hours. Only half hours with requests to the upstream have a bar.
#[derive(Default, Template)]
#[template(
    ext = "html",
    source = r#"<svg class="strip" viewBox="0 0 144 16" preserveAspectRatio="none" role="img" aria-label="Half hours with requests: {{ bars.len() }} of 48. With failures: {{ self.failures() }}">
        {#- #}<path d="M0 15H144" class="ticks"/>
        {%- for (index, class) in bars %}<rect x="{{ index * 3 }}" width="2" height="16" class="{{ class }}"/>{% endfor -%}
        </svg>"#
)]
pub struct FailureTimeline {
    /// For each half hour with requests: its index (0 is the oldest) and its CSS fill class.
    pub bars: Vec<(u64, &'static str)>,
}

impl FailureTimeline {
    /// The fill class of a half hour in which no request failed.
    pub const HEALTHY: &'static str = "f-accent-soft";

    fn failures(&self) -> usize {
        self.bars.iter().filter(|(_, class)| *class != Self::HEALTHY).count()
    }
}

html_safe!(Bar, FailureTimeline);
