//! Values of arguments in the form that the API takes.

use clap::builder::{PossibleValuesParser, TypedValueParser};

use crate::text_forms::DurationText;

/// The format of the output.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// A table
    #[default]
    Table,
    /// The JSON that the server sent
    Json,
}

/// Accepts the names of an enum's values, which `--help` lists.
pub fn named<T: Copy + Send + Sync + 'static>(
    all: &'static [T],
    name: fn(T) -> &'static str,
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(all.iter().map(move |value| name(*value)))
        .map(move |text| *all.iter().find(|value| name(**value) == text).expect("clap accepts possible values only"))
}

pub fn seconds(span: DurationText) -> i64 {
    i64::try_from(span.0.as_secs()).unwrap_or(i64::MAX)
}
