//! The table of all endpoints. The router, the checks of roles, the OpenAPI document and the client are derived from
//! it.
//!
//! An endpoint becomes a request once it has its ID and its fields:
//!
//! ```text
//! client.call(v1::WHOAMI)
//! client.call(v1::UPDATE_UPSTREAM.id(7).fields(&changes))
//! ```

pub mod ui;
pub mod v1;
pub mod v4;

use std::any::TypeId;
use std::fmt::Display;
use std::marker::PhantomData;

use http::{Method, StatusCode};
use roadstead_proto::configuration::token::Role;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde_json::{Value, json};

use crate::GroupName;
use crate::schema::{UnknownKeys, schema_of};

/// The media type of answers with one JSON object per line.
pub const JSON_LINES: &str = "application/x-ndjson";

/// The maximum length of a cache entry's ID. The ID is the base64 encoding of the upstream's ID, the repository name
/// and the digest or tag.
const ENTRY_ID_MAX: usize = 1024;

/// An endpoint of the API. `Id` is the type of the ID in its path, `Fields` the type of its request, and `Response` the
/// type of its response.
///
/// `Id` and `Fields` describe what the caller still has to supply. For example, setting the ID returns an endpoint
/// whose `Id` is `()`.
#[derive(Debug)]
#[must_use]
pub struct Endpoint<Id, Fields, Response> {
    pub operation: Operation,
    pub arguments: Arguments,
    types: PhantomData<fn(Id, Fields) -> Response>,
}

/// An endpoint whose path ID and request fields have been set, so that it can be sent.
pub type Request<Response> = Endpoint<(), (), Response>;

/// A response with one JSON object on each line: the progress of long work, or the entries of an export.
#[derive(Debug)]
pub struct Lines<T>(PhantomData<T>);

impl<T: JsonSchema> JsonSchema for Lines<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        T::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<T>()
    }
}

/// The values that a request gives to the parameters of its endpoint.
#[derive(Debug, Clone)]
pub struct Arguments {
    /// The value for `{id}` in the path. Empty if the path has no ID.
    pub id: String,
    /// The names and values of the request fields. They are sent in the query of a GET or DELETE request, and in the
    /// body of any other.
    pub fields: Vec<(String, Value)>,
}

/// The description of an endpoint, without its types.
#[derive(Debug, Clone)]
pub struct Operation {
    /// The `operationId` in the OpenAPI document, such as `listGroups`. Generated clients use it as the name of a
    /// method. Those of `/api/v4` end with `V4`.
    pub id: &'static str,
    pub method: Method,
    /// The path template. `{id}` stands for the ID of a group or another object, and `{*id}` for an ID that may contain
    /// slashes.
    pub path: &'static str,
    pub summary: &'static str,
    /// The role that a caller needs in the group (tenant) that owns the addressed object.
    pub role: Role,
    /// Whether the endpoint is for worker tokens. No other caller may use it, and workers may use no other endpoint.
    pub is_for_workers: bool,
    /// Whether the endpoint accepts tokens for as long as the gateway reaches any node, as pulls do. This is for the
    /// endpoints that pulls, `status`, `doctor` and `why` need.
    pub outlives_quorum: bool,
    /// Whether any release may change or remove the endpoint. This is for the reports that the web interface and the
    /// command line display. Whatever Terraform, `apply`, a check worker or a webhook's receiver needs must be stable.
    pub is_unstable: bool,
    /// Returns the schema of the parameters, which are in the query of a GET or DELETE request, and in the body of any other.
    pub request: Option<fn() -> Value>,
    /// The names of the parameters that this endpoint requires although they are optional in the Rust type of the
    /// request.
    pub required: &'static [&'static str],
    pub paginated: bool,
    /// The status of a successful response.
    pub success: StatusCode,
    /// The schema of a successful response, unless its status is 204.
    pub answer: fn(&mut SchemaGenerator) -> Schema,
    /// Whether a query or body parameter refers to an object that may not exist, so that the response can be 404.
    pub names_object: bool,
    /// The media types of a successful response.
    pub media_types: &'static [&'static str],
    /// The type of the endpoint's constant, before a method such as [`Endpoint::read_as`] has changed it.
    pub declared_type: TypeId,
}

#[derive(Debug, Clone)]
pub struct Parameter {
    pub name: String,
    pub location: ParameterLocation,
    pub required: bool,
    /// The JSON Schema of the parameter, including its description.
    pub schema: Value,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParameterLocation {
    Path,
    Query,
    /// The parameter is read from the request body, or from the query if the body does not have it.
    Body,
}

/// The requested page of a list.
#[derive(JsonSchema)]
pub struct PageFields {
    /// The page number, starting at 1.
    pub page: Option<i64>,
    /// Entries per page, at most 100. Default: 20.
    pub per_page: Option<i64>,
}

impl<Id: 'static, Fields: JsonSchema + 'static, Response: JsonSchema + 'static> Endpoint<Id, Fields, Response> {
    const fn new(id: &'static str, method: Method, path: &'static str, summary: &'static str) -> Self {
        let operation = Operation {
            id,
            method,
            path,
            summary,
            role: Role::Reader,
            is_for_workers: false,
            outlives_quorum: false,
            is_unstable: false,
            // An endpoint without request fields has `Fields = ()`. The size identifies that case, because no other
            // request type is zero-sized.
            request: if size_of::<Fields>() == 0 { None } else { Some(schema_of::<Fields>) },
            required: &[],
            paginated: false,
            success: StatusCode::OK,
            answer: SchemaGenerator::subschema_for::<Response>,
            names_object: false,
            media_types: &["application/json"],
            declared_type: TypeId::of::<Self>(),
        };
        Self { operation, arguments: Arguments { id: String::new(), fields: Vec::new() }, types: PhantomData }
    }

    /// A `GET` endpoint. It requires the reader role.
    const fn get(id: &'static str, path: &'static str, summary: &'static str) -> Self {
        Self::new(id, Method::GET, path, summary)
    }

    /// A `POST` endpoint, which creates an object or starts an action. It requires the maintainer role.
    const fn post(id: &'static str, path: &'static str, summary: &'static str) -> Self {
        Self::new(id, Method::POST, path, summary).role(Role::Maintainer).success(StatusCode::CREATED)
    }

    /// A `PATCH` endpoint, which changes an object. It requires the maintainer role and at least one parameter.
    const fn patch(id: &'static str, path: &'static str, summary: &'static str) -> Self {
        Self::new(id, Method::PATCH, path, summary).role(Role::Maintainer)
    }

    /// A `PUT` endpoint, which replaces an object. It requires the maintainer role.
    const fn put(id: &'static str, path: &'static str, summary: &'static str) -> Self {
        Self::new(id, Method::PUT, path, summary).role(Role::Maintainer)
    }

    /// A `DELETE` endpoint. It requires the maintainer role.
    const fn delete(id: &'static str, path: &'static str, summary: &'static str) -> Self {
        Self::new(id, Method::DELETE, path, summary).role(Role::Maintainer).success(StatusCode::NO_CONTENT)
    }

    /// Sets the required role.
    const fn role(mut self, role: Role) -> Self {
        self.operation.role = role;
        self
    }

    const fn for_workers(mut self) -> Self {
        self.operation.is_for_workers = true;
        self.role(Role::Reader)
    }

    /// Sets [`Operation::outlives_quorum`].
    const fn outlives_quorum(mut self) -> Self {
        self.operation.outlives_quorum = true;
        self
    }

    /// Sets [`Operation::is_unstable`].
    const fn unstable(mut self) -> Self {
        self.operation.is_unstable = true;
        self
    }

    /// Sets the status of a successful response.
    const fn success(mut self, success: StatusCode) -> Self {
        self.operation.success = success;
        self
    }

    /// Marks these parameters as required, although they are optional in the Rust type of the request.
    const fn requires(mut self, required: &'static [&'static str]) -> Self {
        self.operation.required = required;
        self
    }

    /// Declares that the endpoint streams its progress as JSON [`Lines`] while it works.
    const fn json_lines(mut self) -> Self {
        self.operation.success = StatusCode::OK;
        self.operation.media_types = &[JSON_LINES];
        self
    }

    /// Declares that the endpoint streams a long list as JSON [`Lines`] or as CSV.
    const fn json_lines_or_csv(mut self) -> Self {
        self.operation.media_types = &[JSON_LINES, "text/csv"];
        self
    }

    /// Declares that the endpoint can respond with CSV as well as JSON.
    const fn also_csv(mut self) -> Self {
        self.operation.media_types = &["application/json", "text/csv"];
        self
    }

    /// Declares that the response can be 404 although the path names no object.
    const fn may_be_missing(mut self) -> Self {
        self.operation.names_object = true;
        self
    }

    /// Responds in pages, and adds the parameters `page` and `per_page`.
    const fn paginated(mut self) -> Self {
        self.operation.paginated = true;
        self
    }
}

impl<Id, Fields, Response> Endpoint<Id, Fields, Response> {
    /// Sets the ID in the path.
    pub fn id(mut self, id: Id) -> Endpoint<(), Fields, Response>
    where
        Id: Display,
    {
        self.arguments.id = id.to_string();
        self.retyped()
    }

    /// Sets the fields. Those that are `None` are not sent.
    pub fn fields(self, fields: &Fields) -> Endpoint<Id, (), Response>
    where
        Fields: Serialize,
    {
        self.unchecked_fields(json!(fields))
    }

    /// Sets the fields from a JSON object, without type checks: only the server validates them. This is for text that a
    /// user has typed, and for values from Terraform.
    pub fn unchecked_fields(mut self, fields: Value) -> Endpoint<Id, (), Response> {
        if let Value::Object(fields) = fields {
            self.arguments.fields.extend(fields.into_iter().filter(|(_, value)| !value.is_null()));
        }
        self.retyped()
    }

    /// Completes the request for a list without setting any of its optional filter fields.
    pub fn unfiltered(self) -> Endpoint<Id, (), Response>
    where
        Fields: Default,
    {
        self.retyped()
    }

    /// Selects one page of a list. The first page has the number 1.
    pub fn page(mut self, number: usize, per_page: usize) -> Self {
        self.arguments.fields.extend([("page".to_owned(), number.into()), ("per_page".to_owned(), per_page.into())]);
        self
    }

    /// Reads the response as another type, such as [`Value`].
    pub fn read_as<T>(self) -> Endpoint<Id, Fields, T> {
        self.retyped()
    }

    fn retyped<I, F, R>(self) -> Endpoint<I, F, R> {
        Endpoint { operation: self.operation, arguments: self.arguments, types: PhantomData }
    }
}

// Implemented by hand, because `#[derive(Clone)]` would require the three type parameters to be `Clone`.
impl<Id, Fields, Response> Clone for Endpoint<Id, Fields, Response> {
    fn clone(&self) -> Self {
        Self { operation: self.operation.clone(), arguments: self.arguments.clone(), types: PhantomData }
    }
}

impl Operation {
    /// Whether the endpoint has parameters in the body.
    pub fn takes_body(&self) -> bool {
        self.request.is_some() && !matches!(self.method, Method::GET | Method::DELETE)
    }

    /// Whether the response can be 404: an object does not exist, or belongs to another group.
    pub fn may_be_missing(&self) -> bool {
        self.names_object || self.path.contains('{')
    }

    /// How unknown parameters are treated. `/api/v4` ignores them, to be compatible with GitLab. Other endpoints reject
    /// them.
    pub fn unknown_parameters(&self) -> UnknownKeys {
        if self.path.starts_with("/api/v4/") { UnknownKeys::Ignore } else { UnknownKeys::Reject }
    }

    /// The parameters in the path, the query and the body.
    pub fn parameters(&self) -> Vec<Parameter> {
        let location = if self.takes_body() { ParameterLocation::Body } else { ParameterLocation::Query };
        let mut parameters: Vec<Parameter> = self.path_parameter().into_iter().collect();
        if let Some(request) = self.request {
            parameters.extend(properties(&request(), location, self.required));
        }
        if self.paginated {
            parameters.extend(properties(&schema_of::<PageFields>(), ParameterLocation::Query, &[]));
        }

        parameters
    }

    fn path_parameter(&self) -> Option<Parameter> {
        let schema = if self.path.contains("/groups/{id}") {
            let mut schema = schema_of::<GroupName>();
            schema["description"] = "The group: its ID, or its path with `/` encoded as `%2F`.".into();
            schema
        } else if self.path.contains("/prefixes/{id}") {
            json!({ "type": "string", "maxLength": roadstead_proto::limits::NAME_MAX, "description": "The prefix." })
        } else if self.path.contains("{*id}") {
            json!({ "type": "string", "maxLength": ENTRY_ID_MAX, "description": "The `id` of the entry in the list." })
        } else if self.path.contains("{id}") {
            // The example ID is 1, because a new server creates its initial objects with that ID. A request that copies
            // the example therefore finds an object.
            json!({ "type": "integer", "minimum": 0, "maximum": i64::MAX, "examples": [1], "description": "The ID." })
        } else {
            return None;
        };

        Some(Parameter { name: "id".to_owned(), location: ParameterLocation::Path, required: true, schema })
    }
}

/// The properties of a request type as parameters.
fn properties(schema: &Value, location: ParameterLocation, required: &[&str]) -> Vec<Parameter> {
    let of_type = schema["required"].as_array().map_or(&[][..], Vec::as_slice);
    let is_required = |name: &str| required.contains(&name) || of_type.iter().any(|field| field == name);

    let properties = schema["properties"].as_object().into_iter().flatten();
    let parameter = |(name, schema): (&String, &Value)| Parameter {
        name: name.clone(),
        location,
        required: is_required(name),
        schema: schema.clone(),
    };
    properties.map(parameter).collect()
}
