//! Renders the JSON of a command as CSV. Unlike a table, it has whole digests, exact times and plain numbers.

use std::collections::BTreeSet;

use roadstead_api::csv::{escaped, name};
use serde_json::Value;

/// The fields that say what a row is about. They come first, and the others follow in alphabetical order.
const LEADING: [&str; 4] = ["id", "name", "image", "tag"];
/// The fields whose values people choose freely, and which may therefore look like numbers.
const NAMES: [&str; 4] = ["name", "tag", "team", "path"];

/// Renders a list with a row for each item, and any other value as one row. Each field is a column. So is each of
/// `known_fields`, even if no row has it, which gives an empty list its header.
pub fn csv(json: &Value, known_fields: &[String]) -> String {
    let rows = json.as_array().map_or(std::slice::from_ref(json), Vec::as_slice);
    if known_fields.is_empty() && !rows.iter().any(Value::is_object) {
        return rows.iter().map(|row| line([cell("", row)])).collect();
    }

    let of_rows = rows.iter().filter_map(Value::as_object).flat_map(|row| row.keys());
    let fields: BTreeSet<&str> = of_rows.chain(known_fields).map(String::as_str).collect();
    let mut fields = Vec::from_iter(fields);
    fields.sort_by_key(|field| LEADING.iter().position(|leading| leading == field).unwrap_or(LEADING.len()));

    let mut text = line(fields.iter().map(|field| escaped((*field).to_owned())));
    for row in rows {
        text += &line(fields.iter().map(|field| cell(field, &row[field])));
    }
    text
}

fn line(cells: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(cells).join(",") + "\r\n"
}

fn cell(field: &str, value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        // A negative number is no formula.
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(text) if NAMES.contains(&field) => escaped(name(text)),
        Value::String(text) => escaped(text.clone()),
        Value::Array(items) if items.iter().all(Value::is_string) => {
            escaped(name(&Vec::from_iter(items.iter().filter_map(Value::as_str)).join(", ")))
        }
        Value::Array(_) | Value::Object(_) => escaped(value.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_item_is_a_row_that_is_safe_to_open_in_a_spreadsheet() {
        let items = json!([
            { "id": 1, "name": "=1+1", "bytes": -5, "owns": ["a/**", "b"], "tag": "3.10" },
            { "id": 2, "name": "b", "bytes": null, "owns": [], "failure": { "at": 7 } },
        ]);

        let expected = ["id,name,tag,bytes,failure,owns", r#"1,'=1+1,'3.10,-5,,"a/**, b""#, r#"2,b,,,"{""at"":7}","#];
        assert_eq!(csv(&items, &[]), expected.join("\r\n") + "\r\n");
    }

    #[test]
    fn an_object_is_one_row_and_a_list_of_texts_has_no_heading() {
        assert_eq!(csv(&json!({ "deleted": 3 }), &[]), "deleted\r\n3\r\n");
        assert_eq!(csv(&json!(["a:1", "b:2"]), &[]), "a:1\r\nb:2\r\n");
        assert_eq!(csv(&json!([]), &[]), "");
    }
}
