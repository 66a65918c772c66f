//! The specification of a resource: its fields, with their types, descriptions, defaults and validation.
//!
//! A specification is the type of the request that creates the resource, such as [`UpstreamSpec`]. The API server and
//! the initial set-up apply it directly. The attributes of the Terraform provider are derived from its [`Field`]s. For
//! an upstream, the fields also define the keys in the files of `roadstead apply` and `roadstead export`, the
//! command-line flags, and the values of the web form.

use std::fmt::Display;
use std::sync::LazyLock;

use roadstead_proto::configuration::rule::RulesError;
use roadstead_proto::text::{Description, DisplayName, is_deceptive};
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::InvalidRule;
use crate::{
    CleanupPolicySpec, GitLabSpec, GroupSpec, IdentityProviderSpec, RegistrySpec, RulesSpec, SignInRuleSpec, TokenSpec,
    UpstreamSpec, WarmUpSpec,
};

pub static UPSTREAM: LazyLock<Vec<Field>> = LazyLock::new(fields_of::<UpstreamSpec>);
pub static REGISTRY: LazyLock<Vec<Field>> = LazyLock::new(fields_of::<RegistrySpec>);
pub static RULES: LazyLock<Vec<Field>> = LazyLock::new(fields_of::<RulesSpec>);
pub static TOKEN: LazyLock<Vec<Field>> = LazyLock::new(fields_of::<TokenSpec>);
pub static CLEANUP_POLICY: LazyLock<Vec<Field>> = LazyLock::new(fields_of::<CleanupPolicySpec>);
pub static WARM_UP: LazyLock<Vec<Field>> = LazyLock::new(fields_of::<WarmUpSpec>);
pub static GROUP: LazyLock<Vec<Field>> = LazyLock::new(fields_of::<GroupSpec>);
pub static IDENTITY_PROVIDER: LazyLock<Vec<Field>> = LazyLock::new(fields_of::<IdentityProviderSpec>);
pub static SIGN_IN_RULE: LazyLock<Vec<Field>> = LazyLock::new(fields_of::<SignInRuleSpec>);
pub static GITLAB: LazyLock<Vec<Field>> = LazyLock::new(fields_of::<GitLabSpec>);

/// The upstream settings for which command-line flags, configuration file keys and web form values are derived
/// automatically. The name, the URL and the credentials are left out, because each client has its own code for them.
pub fn upstream_settings() -> impl Iterator<Item = &'static Field> {
    let others = ["name", "url", "username", "password"];
    UPSTREAM.iter().filter(move |field| !others.contains(&field.name.as_str()))
}

/// The [`upstream_settings`] that fit a command-line flag or a form field, which are all except the filters.
pub fn plain_upstream_settings() -> impl Iterator<Item = &'static Field> {
    upstream_settings().filter(|field| !matches!(field.kind, FieldKind::Objects(_)))
}

/// The settings of a resource.
pub trait Spec: DeserializeOwned + JsonSchema {
    /// The fields whose defaults depend on other fields or on the caller. The server chooses them at creation.
    const DEPENDENT_DEFAULTS: &[&str] = &[];

    /// A minimal valid specification as JSON: exactly the required fields, with any valid values.
    fn example() -> Value;

    /// Validates the fields, and returns them as the server would report a new resource: normalised, and with all
    /// fixed defaults.
    fn stored(&self) -> Result<Value, FieldError>;
}

/// A validation error for one field of a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.message())]
pub struct FieldError {
    pub field: &'static str,
    /// The reason, worded to follow the name of the field, such as `can't be blank`.
    pub reason: String,
    /// Set if the field is a list of rules, and one of them is invalid.
    pub rule: Option<Box<InvalidRule>>,
}

impl FieldError {
    pub fn new(field: &'static str, reason: impl Display) -> Self {
        Self { field, reason: reason.to_string(), rule: None }
    }

    /// The error for an upstream's filters, which are validated like rules.
    pub fn of_filters(error: RulesError) -> Self {
        let reason = match &error {
            RulesError::TooMany(_) => error.to_string(),
            RulesError::Rule(number, invalid) => format!("filter {number}: {invalid}"),
        };
        Self { field: "filters", reason, ..Self::from(error) }
    }

    fn message(&self) -> String {
        if self.rule.is_some() { self.reason.clone() } else { field_message(self.field, &self.reason) }
    }
}

impl From<RulesError> for FieldError {
    fn from(error: RulesError) -> Self {
        let reason = error.to_string();
        let rule = match error {
            RulesError::TooMany(_) => None,
            RulesError::Rule(number, error) => {
                Some(Box::new(InvalidRule { number, field: error.field.map(str::to_owned), reason: error.reason }))
            }
        };
        Self { field: "rules", reason, rule }
    }
}

/// The field that GitLab's API names in an error about the object as a whole.
pub const WHOLE_OBJECT: &str = "base";

/// Joins a field and the reason why it was refused, as in `name can't be blank`.
pub fn field_message(field: &str, reason: &str) -> String {
    if field == WHOLE_OBJECT { reason.to_owned() } else { format!("{field} {reason}") }
}

/// Returns a function for `map_err` that turns any error into a `FieldError` of `field`.
pub(crate) fn invalid<E: Display>(field: &'static str) -> impl Fn(E) -> FieldError {
    move |reason| FieldError::new(field, reason)
}

/// Validates the name of any resource.
pub fn name(text: &str) -> Result<DisplayName, FieldError> {
    if text.contains(is_deceptive) {
        return Err(invalid("name")("must not contain control characters"));
    }
    text.parse().map_err(invalid("name"))
}

/// Validates the description of any resource. An empty one becomes `None`.
pub fn description(text: &str) -> Result<Option<Description>, FieldError> {
    if text.is_empty() {
        return Ok(None);
    }

    text.parse().map(Some).map_err(invalid("description"))
}

/// A field of a specification, read from the JSON Schema of its type.
#[derive(Debug)]
pub struct Field {
    /// The name of the field in the API and in Terraform.
    pub name: String,
    /// The field's doc comment. If `default` is not null, the sentence that begins with "Default:" is removed.
    pub description: String,
    pub kind: FieldKind,
    pub is_required: bool,
    /// The value that a new resource gets if the request omits this field. Null if `has_dependent_default` is set.
    pub default: Value,
    /// Whether the field is one of [`Spec::DEPENDENT_DEFAULTS`]. A client must omit it unless the user has set it.
    pub has_dependent_default: bool,
    stored: fn(&str, &Value) -> Result<Value, String>,
}

#[derive(Debug)]
pub enum FieldKind {
    Bool,
    Number,
    /// A number of seconds, in a field whose name ends in `_seconds`. Configuration files and command-line flags write
    /// it as a duration, such as `24h`.
    Seconds,
    /// A string. The server reports an empty one as null.
    Text,
    OneOf(Vec<String>),
    Texts,
    TextsByName,
    /// A list of objects with these fields. The list is validated as a whole.
    Objects(Vec<Field>),
}

impl Field {
    /// The field's key in configuration files: its name without the suffix `_seconds`. The command-line flag is this
    /// key with hyphens.
    pub fn key(&self) -> &str {
        self.name.strip_suffix("_seconds").unwrap_or(&self.name)
    }

    /// Validates a value, and returns it as the server would report it. The error text is meant to follow the name of
    /// the field.
    pub fn stored(&self, value: &Value) -> Result<Value, String> {
        (self.stored)(&self.name, value)
    }

    /// Converts a field's value from a response into the value that a request must send to set it. For a text field,
    /// null becomes an empty string, because null in a request means "leave unchanged".
    pub fn requested(&self, reported: &Value) -> Value {
        if reported.is_null() && matches!(self.kind, FieldKind::Text) { "".into() } else { reported.clone() }
    }
}

fn fields_of<S: Spec>() -> Vec<Field> {
    let settings = SchemaSettings::draft2020_12().for_serialize().with(|settings| settings.inline_subschemas = true);
    let example = S::example();
    let defaults = S::deserialize(&example).ok().and_then(|spec| spec.stored().ok()).expect("the example is valid");

    let mut fields = properties(settings.into_generator().into_root_schema_for::<S>().as_value());
    for field in &mut fields {
        field.stored = stored_value::<S>;
        field.is_required = example.get(&field.name).is_some();
        field.has_dependent_default = S::DEPENDENT_DEFAULTS.contains(&field.name.as_str());
        if !field.is_required && !field.has_dependent_default && !defaults[&field.name].is_null() {
            field.default = defaults[&field.name].clone();
            if let Some(start) = field.description.find(" Default: ") {
                field.description.truncate(start);
            }
        }
    }

    fields
}

fn stored_value<S: Spec>(name: &str, value: &Value) -> Result<Value, String> {
    let mut fields = S::example();
    fields[name] = value.clone();

    let spec = S::deserialize(&fields).map_err(|error| error.to_string())?;
    let stored = spec.stored().map_err(|error| error.reason)?;

    // Fields that the server never returns, such as a password, are missing from `stored`. They keep the given value.
    Ok(stored.get(name).unwrap_or(value).clone())
}

/// The fields of an object that a request can set, in the order of their declaration.
fn properties(schema: &Value) -> Vec<Field> {
    let field = |(name, schema): (&String, &Value)| Field {
        name: name.clone(),
        description: schema["description"].as_str().unwrap_or_default().replace('\n', " "),
        kind: kind(name, schema),
        is_required: !has_type(schema, "null"),
        default: Value::Null,
        has_dependent_default: false,
        stored: |_, value| Ok(value.clone()),
    };
    let all = schema["properties"].as_object().into_iter().flatten();
    let mut fields: Vec<Field> = all.filter(|(_, schema)| schema["readOnly"] != true).map(field).collect();

    // Sorts the fields into the order of the Rust struct. The schema's `properties` are sorted by name, but its
    // `required` list keeps the struct's order. Fields that are not in that list come last.
    let position = |field: &Field| schema["required"].as_array()?.iter().position(|name| *name == field.name);
    fields.sort_by_key(|field| position(field).unwrap_or(usize::MAX));
    fields
}

fn kind(name: &str, schema: &Value) -> FieldKind {
    let names = enum_names(schema);
    match ["boolean", "integer", "object", "array"].into_iter().find(|name| has_type(schema, name)) {
        Some("boolean") => FieldKind::Bool,
        Some("integer") if name.ends_with("_seconds") => FieldKind::Seconds,
        Some("integer") => FieldKind::Number,
        Some("object") => FieldKind::TextsByName,
        Some(_) if has_type(&schema["items"], "object") => FieldKind::Objects(properties(&schema["items"])),
        Some(_) => FieldKind::Texts,
        None if names.is_empty() => FieldKind::Text,
        None => FieldKind::OneOf(names),
    }
}

fn alternatives(schema: &Value) -> impl Iterator<Item = &Value> {
    ["anyOf", "oneOf"].into_iter().filter_map(|key| schema[key].as_array()).flatten()
}

fn has_type(schema: &Value, name: &str) -> bool {
    crate::schema::has_type(schema, name) || alternatives(schema).any(|alternative| has_type(alternative, name))
}

fn enum_names(schema: &Value) -> Vec<String> {
    let own = schema["enum"].as_array().into_iter().flatten().chain([&schema["const"]]);
    own.filter_map(Value::as_str).map(str::to_owned).chain(alternatives(schema).flat_map(enum_names)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::FullUpstream;

    fn setting(name: &str) -> &'static Field {
        upstream_settings().find(|field| field.name == name).unwrap()
    }

    #[test]
    fn a_field_has_the_default_of_the_domain_and_the_text_of_its_declaration() {
        let field = setting("stale_if_error_seconds");
        assert_eq!((field.key(), &field.default), ("stale_if_error", &json!(3_155_760_000_u64)));
        assert_eq!(field.description, "How much longer a tag is served while the upstream fails.");
        assert!(matches!(&setting("on_error").kind, FieldKind::OneOf(names) if names == &["stop", "next"]));
        let FieldKind::Objects(rule) = &setting("filters").kind else { panic!("filters are objects") };
        let rule: Vec<_> = rule.iter().map(|field| (field.name.as_str(), field.is_required)).collect();
        assert_eq!(
            rule[..5],
            [("effect", true), ("image", true), ("tag", false), ("instead", false), ("reason", false)]
        );
    }

    #[test]
    fn a_value_is_validated_and_normalised_as_by_the_server() {
        assert_eq!(setting("counterparts").stored(&json!(["a=b"])), Ok(json!(["a = b"])));
        assert_eq!(setting("stands_for").stored(&json!("")), Ok(Value::Null));
        assert!(setting("ttl_seconds").stored(&json!(-1)).unwrap_err().starts_with("must be 0 to"));
        assert!(GROUP[0].stored(&json!("17")).unwrap_err().ends_with("not a number"));
    }

    /// Otherwise `export` would leave the setting out, and `apply` would change it at every run.
    #[test]
    fn the_server_reports_every_setting_of_an_upstream() {
        let reported = json!(FullUpstream::default());
        for field in upstream_settings() {
            assert!(reported.get(&field.name).is_some(), "`FullUpstream` lacks {}", field.name);
        }
    }

    #[test]
    fn every_field_has_a_description_and_a_valid_default() {
        let specs = [
            &UPSTREAM,
            &REGISTRY,
            &RULES,
            &TOKEN,
            &CLEANUP_POLICY,
            &WARM_UP,
            &GROUP,
            &IDENTITY_PROVIDER,
            &SIGN_IN_RULE,
            &GITLAB,
        ];

        for field in specs.into_iter().flat_map(|all| all.iter()) {
            assert!(!field.description.is_empty(), "{}", field.name);
            if !field.is_required && !field.has_dependent_default {
                assert_eq!(field.stored(&field.default).as_ref(), Ok(&field.default), "{}", field.name);
            }
        }
    }

    #[test]
    fn an_error_names_its_field_unless_it_has_its_own_subject() {
        assert_eq!(field_message("rules", "must have at most 50 entries"), "rules must have at most 50 entries");
        let blank = roadstead_proto::configuration::rule::RuleError::new("image", "can't be blank");
        assert_eq!(FieldError::from(RulesError::Rule(1, blank)).to_string(), "rule 1: image can't be blank");
        assert_eq!(field_message("base", "it was changed"), "it was changed");
    }
}
