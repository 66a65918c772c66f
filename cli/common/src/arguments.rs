//! Types and parsers for command-line arguments that several commands share.

use clap::builder::{PossibleValuesParser, TypedValueParser};

use crate::text_forms::DurationText;

/// The format of the output.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// A table
    #[default]
    Table,
    /// The server's JSON response
    Json,
    /// The rows of the table, with the fields of the JSON
    Csv,
}

/// A clap parser for an enum that accepts the name of each value in `all`. `--help` lists these names.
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
