//! Checkboxes for the known values of a list, such as teams. A text field next to them holds all other values.

use askama::Template;

/// Maximum number of checkboxes. Further values can be typed into the text field.
const CHOICES_MAX: usize = 200;

/// A group of checkboxes. It renders as nothing if there is nothing to choose from.
#[derive(Template)]
#[template(path = "components/picker.html")]
pub struct Picker {
    name: &'static str,
    legend: &'static str,
    choices: Vec<Choice>,
}

html_safe!(Picker);

struct Choice {
    value: String,
    is_chosen: bool,
}

impl Picker {
    /// Ticks the `known` values that are in `chosen`, and removes them from it. What remains in `chosen` has no
    /// checkbox, and belongs in the text field.
    pub fn new(name: &'static str, legend: &'static str, known: Vec<String>, chosen: &mut Vec<String>) -> Self {
        let mut choices = Vec::new();
        for value in known.into_iter().take(CHOICES_MAX) {
            let is_chosen = chosen.contains(&value);
            chosen.retain(|other| *other != value);
            choices.push(Choice { value, is_chosen });
        }
        Self { name, legend, choices }
    }

    pub fn is_empty(&self) -> bool {
        self.choices.is_empty()
    }
}

/// Combines the ticked and the typed values of a form, without blanks and duplicates.
pub fn picked_values<'a>(values: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut all: Vec<String> = values.map(str::trim).filter(|value| !value.is_empty()).map(str::to_owned).collect();
    all.sort();
    all.dedup();
    all
}
