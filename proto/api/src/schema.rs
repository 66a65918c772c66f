//! Checks and converts JSON values according to the JSON Schema of their type.
//!
//! The API's Rust types accept unknown keys, because a newer server may send more fields. This module rejects unknown
//! keys where they are mistakes: in requests and in files.

use roadstead_proto::configuration::registry::GroupRef;
use roadstead_proto::text::is_deceptive;
pub use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize as _, Deserializer};
use serde_json::{Map, Value};

use crate::iso8601;

/// The regular expression for single-line text, such as a name. It excludes control characters, which could forge log
/// lines.
pub(crate) const LINE: &str = r"^[^\x00-\x1f\x7f-\x9f]*$";
/// The pattern of a group's path or number.
pub(crate) const GROUP: &str = r"^[A-Za-z0-9_.-]+(/[A-Za-z0-9_.-]+)*$";

/// What happens to keys that a type does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnknownKeys {
    Ignore,
    Reject,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SchemaError {
    Invalid,
    /// The value has a key that its type lacks. Holds the path of that key, such as `filters.colour`.
    UnknownKey(String),
}

/// The JSON Schema of a request type, with all subschemas inlined (no `$ref`).
pub fn schema_of<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::draft2020_12().for_deserialize().with(|settings| {
        settings.meta_schema = None;
        settings.inline_subschemas = true;
    });
    settings.into_generator().into_root_schema_for::<T>().to_value()
}

/// Deserializes a value of a file and rejects keys that its type does not have. For `#[serde(deserialize_with)]`.
///
/// # Errors
/// If the value has an unknown key, or does not fit the type.
pub fn without_unknown_keys<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: DeserializeOwned + JsonSchema,
{
    let value = Value::deserialize(deserializer)?;
    if let Err(SchemaError::UnknownKey(key)) = conform(&schema_of::<T>(), value.clone(), UnknownKeys::Reject) {
        return Err(D::Error::custom(format_args!("unknown field `{key}`")));
    }
    serde_json::from_value(value).map_err(D::Error::custom)
}

/// Converts a value to the types that its schema requires. A text is accepted for a number, because HTML forms send
/// only text. A number is accepted for a text, because scripts often omit the quotes.
pub fn conform(schema: &Value, value: Value, unknown: UnknownKeys) -> Result<Value, SchemaError> {
    if let Some(alternatives) = ["anyOf", "oneOf"].into_iter().find_map(|key| schema[key].as_array()) {
        let mut error = SchemaError::Invalid;
        for alternative in alternatives {
            match conform(alternative, value.clone(), unknown) {
                Err(SchemaError::Invalid) => {}
                Err(unknown_key) => error = unknown_key,
                conformed => return conformed,
            }
        }
        return Err(error);
    }

    let has_type = |name| has_type(schema, name);
    let conformed = match value {
        Value::Null => has_type("null").then_some(Value::Null),
        value if has_type("object") => return conform_object(schema, value, unknown),
        value if has_type("array") => return conform_array(schema, value, unknown),
        value if has_type("string") => conform_text(schema, value),
        value if has_type("integer") => conform_integer(schema, &value),
        value if has_type("number") => conform_number(schema, &value),
        value if has_type("boolean") => conform_boolean(&value),
        _ => None,
    };
    conformed.ok_or(SchemaError::Invalid)
}

/// Whether the `type` of a schema is `name`, or a list that contains it.
pub fn has_type(schema: &Value, name: &str) -> bool {
    let types = &schema["type"];
    types == name || types.as_array().is_some_and(|types| types.iter().any(|type_name| type_name == name))
}

/// Parses a list or an object that a form contains as JSON text.
fn from_form(value: Value) -> Value {
    match value {
        Value::String(text) => serde_json::from_str(&text).unwrap_or_default(),
        value => value,
    }
}

fn conform_object(schema: &Value, value: Value, unknown: UnknownKeys) -> Result<Value, SchemaError> {
    let Value::Object(fields) = from_form(value) else { return Err(SchemaError::Invalid) };
    let mut required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    if required.any(|name| !fields.contains_key(name)) {
        return Err(SchemaError::Invalid);
    }

    let mut conformed = Map::new();
    for (name, value) in fields {
        let others = schema.get("additionalProperties").filter(|others| others.is_object());
        match schema["properties"].get(&name).or(others) {
            Some(schema) => {
                let value = conform(schema, value, unknown).map_err(|error| error.nested_under(&name))?;
                conformed.insert(name, value);
            }
            None if unknown == UnknownKeys::Reject => return Err(SchemaError::UnknownKey(name)),
            None => {}
        }
    }

    Ok(conformed.into())
}

fn conform_array(schema: &Value, value: Value, unknown: UnknownKeys) -> Result<Value, SchemaError> {
    let Value::Array(items) = from_form(value) else { return Err(SchemaError::Invalid) };
    items.into_iter().map(|item| conform(&schema["items"], item, unknown)).collect()
}

fn conform_text(schema: &Value, value: Value) -> Option<Value> {
    let text = match value {
        Value::String(text) => text,
        // An integer is converted to a string, but a float is refused. Parsing has lost the float's original spelling,
        // so that `1.50` would become `"1.5"`.
        Value::Number(number) if !number.is_f64() => number.to_string(),
        Value::Bool(truth) => truth.to_string(),
        _ => return None,
    };

    let is_value = match (schema.get("const"), &schema["enum"]) {
        (Some(value), _) => *value == text,
        (None, Value::Array(values)) => values.iter().any(|value| *value == text),
        (None, _) => true,
    };
    let fits = match schema["pattern"].as_str() {
        Some(LINE) => !text.contains(is_deceptive),
        Some(GROUP) => text.parse::<GroupRef>().is_ok(),
        // No legitimate text contains a NUL, and some stores end a text there.
        _ => !text.contains('\0'),
    };
    let is_time = schema["format"] != "date-time" || iso8601::parse(&text).is_some();

    (is_value && fits && is_time).then_some(Value::String(text))
}

fn conform_integer(schema: &Value, value: &Value) -> Option<Value> {
    let text = match value {
        Value::String(text) => text.trim().to_owned(),
        Value::Number(number) => number.to_string(),
        _ => return None,
    };

    match schema["minimum"].as_u64() {
        Some(least) => text.parse::<u64>().ok().filter(|number| *number >= least).map(Value::from),
        None => text.parse::<i64>().ok().map(Value::from),
    }
}

fn conform_number(schema: &Value, value: &Value) -> Option<Value> {
    let number = value.as_f64().or_else(|| value.as_str()?.trim().parse().ok())?;
    let allowed = schema["minimum"].as_f64().unwrap_or(f64::MIN)..=schema["maximum"].as_f64().unwrap_or(f64::MAX);
    allowed.contains(&number).then(|| number.into())
}

fn conform_boolean(value: &Value) -> Option<Value> {
    let text = match value {
        Value::String(text) => text.to_ascii_lowercase(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        _ => return None,
    };

    match text.as_str() {
        "true" | "t" | "1" | "yes" | "on" => Some(Value::Bool(true)),
        "false" | "f" | "0" | "no" | "off" => Some(Value::Bool(false)),
        _ => None,
    }
}

impl SchemaError {
    fn nested_under(self, name: &str) -> Self {
        match self {
            Self::UnknownKey(key) => Self::UnknownKey(format!("{name}.{key}")),
            Self::Invalid => Self::Invalid,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{FilterList, GroupName, SignInRuleSpec, TokenSpec, UpstreamSpec};

    fn read<T: JsonSchema>(value: Value) -> Result<Value, SchemaError> {
        conform(&schema_of::<T>(), value, UnknownKeys::Reject)
    }

    #[test]
    fn values_may_be_written_in_several_ways() {
        let upstream = json!({
            "name": 7, "ttl_seconds": "90", "on_error": "next", "filters": r#"[{"effect":"deny","image":"a"}]"#, "owns": ["a"],
        });
        let expected = json!({
            "name": "7", "ttl_seconds": 90, "on_error": "next", "filters": [{ "effect": "deny", "image": "a" }], "owns": ["a"],
        });
        assert_eq!(read::<UpstreamSpec>(upstream), Ok(expected));
        let rule = json!({ "provider_id": "1", "claims": { "protected": true }, "group_id": "7", "role": "reader" });
        let expected = json!({ "provider_id": 1, "claims": { "protected": "true" }, "group_id": 7, "role": "reader" });
        assert_eq!(read::<SignInRuleSpec>(rule), Ok(expected));
    }

    #[test]
    fn invalid_values_are_rejected() {
        let token = |name: &str, value: Value| {
            let mut token = json!({ "name": "a", "group_id": 1, "role": "reader" });
            token[name] = value;
            read::<TokenSpec>(token)
        };

        assert!(token("expires_at", json!("2100-01-01")).is_ok());
        for (name, value) in [
            ("name", json!("a\nb")),
            ("name", json!("a\u{202e}b")),
            ("name", json!(1.5)),
            ("name", json!(["a"])),
            ("role", json!("owner")),
            ("group_id", json!("a//b")),
            ("group_id", json!(0)),
            ("expires_at", json!("soon")),
            ("expires_in_seconds", json!(1.5)),
        ] {
            assert_eq!(token(name, value.clone()), Err(SchemaError::Invalid), "{name} {value}");
        }
    }

    #[test]
    fn groups_are_numbers_or_paths() {
        for (group, expected) in [(json!("785414"), json!(785_414)), (json!(7), json!(7)), (json!("a/b"), json!("a/b"))]
        {
            assert_eq!(read::<GroupName>(group), Ok(expected));
        }
    }

    #[test]
    fn unknown_keys_are_named_with_their_path() {
        let filters = json!({ "filters": [{ "effect": "deny", "image": "a", "colour": "red" }] });
        assert_eq!(read::<FilterList>(filters.clone()), Err(SchemaError::UnknownKey("filters.colour".to_owned())));
        let without = json!({ "filters": [{ "effect": "deny", "image": "a" }] });
        assert_eq!(conform(&schema_of::<FilterList>(), filters, UnknownKeys::Ignore), Ok(without));
    }
}
