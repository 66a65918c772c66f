//! Terraform schemas: the attributes of a resource, their types, and the validation of their values.

use roadstead_api::spec::{Field, FieldKind};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::messages::{self, LIST, MARKDOWN};
use crate::values::{Object, field};

#[derive(Debug, Clone)]
pub(super) struct Schema {
    /// The name of the resource type, without the prefix `roadstead_`.
    pub(super) name: &'static str,
    /// The description in Markdown. Its first sentence is the summary.
    pub(super) description: &'static str,
    pub(super) attributes: Vec<Attribute>,
}

#[derive(Debug, Clone)]
pub(super) struct Attribute {
    pub(super) name: &'static str,
    pub(super) value_type: Type,
    pub(super) source: Source,
    pub(super) is_sensitive: bool,
    /// Whether a change of this attribute makes Terraform replace the object.
    pub(super) replaces: bool,
    /// For a computed attribute: the attributes that it is derived from. If one of them changes, this attribute is
    /// unknown until the apply.
    pub(super) follows: &'static [&'static str],
    /// An optional filter for an attribute that Terraform manages only in part. It is called with the value in the
    /// Terraform state and the value on the server. It returns the server's value without the unmanaged part.
    pub(super) managed: Option<fn(&Value, Value) -> Value>,
    description: &'static str,
    /// A custom function that validates and normalises a value. If `None`, the value is validated against `field`, the
    /// API's description of this attribute.
    parser: Option<Parser>,
    field: Option<&'static Field>,
}

/// Converts a non-null value to the form in which the server stores it, or returns why the server would refuse it.
pub(super) type Parser = fn(&Value) -> Result<Value, String>;

#[derive(Debug, Clone)]
pub(super) enum Type {
    Bool,
    /// A non-negative integer.
    Number,
    /// The ID of another object. The string is that object's resource type, such as `group`.
    Id(&'static str),
    Text,
    OneOf(Vec<&'static str>),
    List(Box<Type>),
    /// A map from strings to strings.
    Map,
    /// A list of objects with these attributes.
    Objects(Vec<Attribute>),
}

/// Where the value of an attribute comes from.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Source {
    Required,
    /// Optional, with this default. An omitted attribute is reset to the default, so that a manual change on the server
    /// shows as drift.
    Optional(Value),
    /// Optional, with a default that the server chooses when it creates the object. An omitted attribute keeps the value
    /// that it has on the server.
    OptionalComputed,
    /// An optional, write-only attribute such as a password. Terraform stores its value neither in plans nor in the
    /// state.
    WriteOnly,
    /// The server sets the value, and it cannot be configured.
    Computed,
}

impl Schema {
    pub(super) fn type_name(&self) -> String {
        format!("roadstead_{}", self.name)
    }

    /// The name of the resource type for messages, such as `cleanup policy`.
    pub(super) fn noun(&self) -> String {
        self.name.replace("sign_in", "sign-in").replace('_', " ")
    }

    pub(super) fn diagnostic(&self, failure: Failure) -> messages::Diagnostic {
        failure.diagnostic(&self.attributes.iter().map(|attribute| attribute.name).collect::<Vec<_>>())
    }

    pub(super) fn validate(&self, config: &Object) -> Vec<Failure> {
        let failure = |attribute: &Attribute| {
            let reason = attribute.validate(field(config, attribute.name)).err()?;
            Some(Failure::invalid(attribute.name, reason))
        };
        self.attributes.iter().filter_map(failure).collect()
    }

    pub(super) fn message(&self) -> messages::Schema {
        let attributes = self.attributes.iter().map(Attribute::message).collect();
        let block =
            messages::Block { attributes, description: self.description.to_owned(), description_kind: MARKDOWN };
        messages::Schema { block: Some(block) }
    }
}

/// Returns an object with exactly the given attributes: missing ones become null, and other fields are dropped.
/// Terraform rejects a state with more or fewer attributes than the schema.
pub(super) fn select(attributes: &[Attribute], object: &Object) -> Object {
    let pair =
        |attribute: &Attribute| (attribute.name.to_owned(), attribute.value_type.select(field(object, attribute.name)));
    attributes.iter().map(pair).collect()
}

impl From<&'static Field> for Attribute {
    fn from(field: &'static Field) -> Self {
        let value_type = match &field.kind {
            FieldKind::Bool => Type::Bool,
            FieldKind::Number if field.name == "group_id" => Type::Id("group"),
            FieldKind::Number if field.name == "provider_id" => Type::Id("identity_provider"),
            FieldKind::Number | FieldKind::Seconds => Type::Number,
            FieldKind::Text => Type::Text,
            FieldKind::OneOf(names) => Type::OneOf(names.iter().map(String::as_str).collect()),
            FieldKind::Texts => Type::list_of(Type::Text),
            FieldKind::TextsByName => Type::Map,
            FieldKind::Objects(fields) => Type::Objects(fields.iter().map(Self::from).collect()),
        };

        let source = if field.is_required {
            Source::Required
        } else if field.has_dependent_default {
            Source::OptionalComputed
        } else {
            Source::Optional(field.default.clone())
        };
        Self { field: Some(field), ..Self::new(&field.name, value_type, source, &field.description) }
    }
}

impl Attribute {
    fn new(name: &'static str, value_type: Type, source: Source, description: &'static str) -> Self {
        Self {
            name,
            value_type,
            source,
            is_sensitive: false,
            replaces: false,
            follows: &[],
            managed: None,
            description,
            parser: None,
            field: None,
        }
    }

    /// Builds the Terraform attribute for the API field called `name`. `spec` describes the fields of the API object,
    /// and must contain it.
    pub(super) fn of(spec: &'static [Field], name: &str) -> Self {
        Self::from(spec.iter().find(|field| field.name == name).expect("the specification has this field"))
    }

    /// Builds a Terraform attribute for each API field in `spec`, and adds the `id` attribute. The parameter `id` is
    /// the description of that attribute.
    pub(super) fn all_of(spec: &'static [Field], id: &'static str) -> Vec<Self> {
        spec.iter().map(Self::from).chain([Self::id(id)]).collect()
    }

    pub(super) fn required(name: &'static str, value_type: Type, description: &'static str) -> Self {
        Self::new(name, value_type, Source::Required, description)
    }

    pub(super) fn optional(name: &'static str, value_type: Type, description: &'static str) -> Self {
        Self::new(name, value_type, Source::Optional(Value::Null), description)
    }

    pub(super) fn write_only(name: &'static str, description: &'static str) -> Self {
        Self::new(name, Type::Text, Source::WriteOnly, description).sensitive()
    }

    pub(super) fn following(self, follows: &'static [&'static str]) -> Self {
        Self { follows, ..self }
    }

    pub(super) fn computed(name: &'static str, value_type: Type, description: &'static str) -> Self {
        Self::new(name, value_type, Source::Computed, description)
    }

    pub(super) fn id(description: &'static str) -> Self {
        Self::computed("id", Type::Number, description)
    }

    /// The attribute `group_id`. An object cannot move to another group, so a change replaces it.
    pub(super) fn group(description: &'static str) -> Self {
        Self::required("group_id", Type::Id("group"), description).replaces()
    }

    pub(super) fn default(self, value: impl Into<Value>) -> Self {
        Self { source: Source::Optional(value.into()), ..self }
    }

    pub(super) fn sensitive(self) -> Self {
        Self { is_sensitive: true, ..self }
    }

    pub(super) fn managing(self, managed: fn(&Value, Value) -> Value) -> Self {
        Self { managed: Some(managed), ..self }
    }

    pub(super) fn replaces(self) -> Self {
        Self { replaces: true, ..self }
    }

    pub(super) fn parser(self, parser: Parser) -> Self {
        Self { parser: Some(parser), ..self }
    }

    fn stored(&self, value: &Value) -> Result<Value, String> {
        match (self.parser, self.field) {
            (Some(parser), _) => parser(value),
            (None, Some(field)) => field.stored(value),
            (None, None) => Ok(value.clone()),
        }
    }

    /// Whether two values are equal once the server has normalised them, such as `2030-01-01` and
    /// `2030-01-01T00:00:00Z`.
    pub(super) fn is_same(&self, left: &Value, right: &Value) -> bool {
        let stored = |value: &Value| if value.is_null() { Some(Value::Null) } else { self.stored(value).ok() };
        left == right || stored(left).is_some_and(|left| Some(left) == stored(right))
    }

    pub(super) fn default_value(&self) -> &Value {
        if let Source::Optional(default) = &self.source { default } else { &Value::Null }
    }

    /// The description, with the permitted values and the default.
    pub(super) fn full_description(&self) -> String {
        let mut sentences = vec![self.description.to_owned()];
        if let Type::OneOf(names) = &self.value_type {
            sentences.push(format!("One of `{}`.", names.join("`, `")));
        }
        if !self.default_value().is_null() {
            sentences.push(format!("Default: `{}`.", self.default_value()));
        }
        if self.source == Source::OptionalComputed {
            sentences.push("If omitted, an existing resource keeps its value.".to_owned());
        }
        if self.replaces {
            sentences.push("Changing this forces a new resource.".to_owned());
        }
        sentences.join(" ")
    }

    fn validate(&self, value: &Value) -> Result<(), String> {
        if value.is_null() {
            return Ok(());
        }
        self.value_type.validate(value)?;
        self.stored(value).map(drop)
    }

    fn message(&self) -> messages::Attribute {
        let nested_type = match &self.value_type {
            Type::Objects(attributes) => {
                Some(messages::NestedType { attributes: attributes.iter().map(Self::message).collect(), nesting: LIST })
            }
            _ => None,
        };
        messages::Attribute {
            name: self.name.to_owned(),
            value_type: self.value_type.constraint().map(|json| json.to_string().into_bytes()).unwrap_or_default(),
            nested_type,
            description: self.full_description(),
            description_kind: MARKDOWN,
            required: self.source == Source::Required,
            optional: matches!(self.source, Source::Optional(_) | Source::OptionalComputed | Source::WriteOnly),
            // An attribute with a default is declared as computed, because Terraform lets a provider fill in an omitted
            // value only for computed attributes.
            computed: matches!(self.source, Source::Computed | Source::OptionalComputed)
                || !self.default_value().is_null(),
            sensitive: self.is_sensitive,
            write_only: self.source == Source::WriteOnly,
        }
    }
}

impl Type {
    pub(super) fn list_of(item: Self) -> Self {
        Self::List(Box::new(item))
    }

    /// Restricts nested objects in `value` to the attributes in the schema. This drops fields that a newer server may
    /// add.
    pub(super) fn select(&self, value: &Value) -> Value {
        match (self, value) {
            (Self::Objects(attributes), Value::Array(items)) => {
                items.iter().filter_map(Value::as_object).map(|item| select(attributes, item)).collect()
            }
            _ => value.clone(),
        }
    }

    /// Returns the resource type and the ID of each object that `value` refers to.
    pub(super) fn references(&self, value: &Value) -> Vec<(&'static str, u64)> {
        let items = value.as_array().into_iter().flatten();
        match self {
            Self::Id(resource) => value.as_u64().map(|id| (*resource, id)).into_iter().collect(),
            Self::List(item_type) => items.flat_map(|item| item_type.references(item)).collect(),
            Self::Objects(attributes) => items
                .flat_map(|item| {
                    attributes.iter().flat_map(|attribute| attribute.value_type.references(&item[attribute.name]))
                })
                .collect(),
            _ => Vec::new(),
        }
    }

    /// Validates a value beyond Terraform's own type check. A number must be whole and not negative, a `OneOf` value
    /// must be one of the listed names, and a list or map must not contain null.
    fn validate(&self, value: &Value) -> Result<(), String> {
        let mut items = value.as_array().into_iter().flatten();
        match self {
            _ if value.is_null() => Err("must not contain null".to_owned()),
            Self::Number | Self::Id(_) if !value.is_u64() => Err("must be a non-negative whole number".to_owned()),
            Self::OneOf(names) if !names.iter().any(|name| value == name) => {
                Err(format!("must be one of `{}`", names.join("`, `")))
            }
            Self::List(item_type) => items.try_for_each(|item| item_type.validate(item)),
            Self::Map => value.as_object().into_iter().flatten().try_for_each(|(_, text)| Self::Text.validate(text)),
            Self::Objects(attributes) => {
                for (number, item) in (1..).zip(items) {
                    if item.is_null() {
                        return self.validate(item);
                    }
                    for attribute in attributes {
                        let name = attribute.name;
                        attribute.validate(&item[name]).map_err(|reason| format!("item {number}: {name} {reason}"))?;
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// The type constraint in the JSON form of Terraform's plugin protocol, such as `"number"`. `None` for a list of
    /// objects, which is declared through nested attributes instead.
    fn constraint(&self) -> Option<Value> {
        Some(match self {
            Self::Bool => json!("bool"),
            Self::Number | Self::Id(_) => json!("number"),
            Self::Text | Self::OneOf(_) => json!("string"),
            Self::List(item) => json!(["list", item.constraint()?]),
            Self::Map => json!(["map", "string"]),
            Self::Objects(_) => return None,
        })
    }
}
