//! `roadstead export --format terraform`: the objects of a server as resources with import blocks.

use std::collections::HashSet;

use roadstead_api::{Role, v1};
use roadstead_cli_common::api::Api;
use roadstead_proto::configuration::token::ADMIN_TOKEN_NAME;

use crate::failure::Failure;
use crate::hcl::{self, Addresses};
use crate::lifecycle::Server;
use crate::resources::RESOURCES;
use crate::schema::{Schema, Type};
use crate::values::{Object, field, id, id_text};

const HEAD: &str = "\
# Exported by `roadstead export --format terraform`. The first `terraform apply` imports these objects and changes nothing.
# The import blocks can be deleted afterwards.
";

/// The ID of the group `default`. The admin token belongs to this group, and the group cannot be deleted.
const FIRST_GROUP: u64 = 1;

/// Generates Terraform code for the objects of `group`. Without a group, covers all objects that the caller's API token
/// may change.
pub async fn code(api: &Api, group: Option<u64>) -> Result<String, Failure> {
    let server = Server { api, action: "export the configuration".to_owned() };
    let caller = api.call(&server.action, v1::WHOAMI).await?.into_value();
    let is_admin = caller.role == Role::Admin;
    let group = group.or((!is_admin).then_some(caller.group_id));

    let mut code = Code::default();
    for resource in RESOURCES.into_iter().filter(|resource| is_admin || !resource.is_for_admins()) {
        let schema = resource.schema();
        let group_field = if schema.name == "group" { "id" } else { "group_id" };
        for object in resource.list(&server).await? {
            let object_id = id(&object, "id");
            if group.is_some_and(|group| id(&object, group_field) != group) {
                continue;
            }

            match schema.name {
                "group" if object_id == FIRST_GROUP || !is_admin => code.add_data_source(&schema, &object),
                // The caller's token and the admin token are not exported. As resources, they would be revoked by
                // `terraform destroy`, which needs a valid token itself.
                "token" if Some(object_id) == caller.token_id || is_admin_token(&object) => {}
                _ => code.add_resource(&schema, &object),
            }
        }
    }

    Ok([vec![HEAD.to_owned(), hcl::requirements()], code.blocks, code.imports].concat().join("\n"))
}

fn is_admin_token(token: &Object) -> bool {
    id(token, "group_id") == FIRST_GROUP && field(token, "name") == ADMIN_TOKEN_NAME
}

#[derive(Default)]
struct Code {
    blocks: Vec<String>,
    imports: Vec<String>,
    addresses: Addresses,
    /// The Terraform labels that are in use, each with its resource type. A label must be unique within its type.
    labels: HashSet<(&'static str, String)>,
}

impl Code {
    fn add_data_source(&mut self, schema: &Schema, object: &Object) {
        let label = self.new_label(schema, object);
        let head = format!("data \"{}\" \"{label}\"", schema.type_name());
        self.blocks.push(hcl::block(&head, &schema.attributes, object, &self.addresses, None));
        self.addresses.insert((schema.name, id(object, "id")), format!("data.{}.{label}", schema.type_name()));
    }

    fn add_resource(&mut self, schema: &Schema, object: &Object) {
        let label = self.new_label(schema, object);
        let head = format!("resource \"{}\" \"{label}\"", schema.type_name());
        let comment = if schema.name == "webhook" {
            Some("The stored address is kept. To change it, set address_wo and address_wo_version.")
        } else if field(object, "username").is_string() {
            Some("The stored password is kept. To change it, set password_wo and password_wo_version.")
        } else {
            None
        };
        self.blocks.push(hcl::block(&head, &schema.attributes, object, &self.addresses, comment));

        let address = format!("{}.{label}", schema.type_name());
        self.imports.push(format!("import {{\n  to = {address}\n  id = {}\n}}\n", hcl::quoted(&id_text(object))));
        self.addresses.insert((schema.name, id(object, "id")), address);
    }

    /// Builds a unique Terraform label from the label of the object's owner and the object's own name, such as
    /// `team_a_hub` for upstream `hub` of group `team-a`.
    fn new_label(&mut self, schema: &Schema, object: &Object) -> String {
        let owner = schema.attributes.iter().find_map(|attribute| match attribute.value_type {
            Type::Id(resource) => self.addresses.get(&(resource, id(object, attribute.name)))?.rsplit('.').next(),
            _ => None,
        });
        let name = field(object, "name").as_str().or(field(object, "path").as_str());
        let words = owner.into_iter().chain(name).flat_map(|text| text.split(|c: char| !c.is_ascii_alphanumeric()));
        let mut words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        if !words.first().is_some_and(|word| word.starts_with(|c: char| c.is_ascii_alphabetic())) {
            words.insert(0, schema.name);
        }

        let mut label = words.join("_").to_lowercase();
        let number = field(object, "id").as_u64().unwrap_or_else(|| id(object, "group_id"));
        while !self.labels.insert((schema.name, label.clone())) {
            label = format!("{label}_{number}");
        }
        label
    }
}
