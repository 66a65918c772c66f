//! The resource `roadstead_registry`: a virtual registry with its ordered list of upstreams.

use async_trait::async_trait;
use roadstead_api::hazard::AcceptedHazards;
use roadstead_api::{GroupName, Role, UpstreamOrder, spec, v1};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::lifecycle::{Resource, Server, existing};
use crate::schema::{Attribute, Schema, Type};
use crate::values::{Object, field, id};

pub(super) struct Registry;

fn with_upstream_ids(mut registry: Object) -> Object {
    let links = field(&registry, "registry_upstreams").as_array().into_iter().flatten();
    let ids = links.map(|link| link["upstream_id"].clone()).collect();
    registry.insert("upstream_ids".to_owned(), ids);
    registry
}

fn upstream_ids(object: &Object) -> Vec<Value> {
    field(object, "upstream_ids").as_array().cloned().unwrap_or_default()
}

/// Returns the upstreams that an admin has shared with this registry outside Terraform: they belong to another group,
/// and are not in `known`. Each comes with its position in the registry's list.
///
/// An apply with a non-admin token must keep these upstreams, because that token could not add them back. If the caller
/// is an admin, the result is empty.
async fn added_by_admin(
    server: &Server<'_>,
    registry: &Object,
    known: &[Value],
) -> Result<Vec<(usize, Value)>, Failure> {
    let mut added: Vec<_> =
        upstream_ids(registry).into_iter().enumerate().filter(|(_, id)| !known.contains(id)).collect();
    if added.is_empty() || server.caller().await?.role == Role::Admin {
        return Ok(Vec::new());
    }

    let mut own = server.list(v1::LIST_UPSTREAMS.unfiltered()).await?;
    own.retain(|upstream| field(upstream, "group_id") == field(registry, "group_id"));
    added.retain(|(_, id)| own.iter().all(|upstream| field(upstream, "id") != id));
    Ok(added)
}

fn distinct(ids: &Value) -> Result<Value, String> {
    let ids = ids.as_array().map(Vec::as_slice).unwrap_or_default();
    match (1..).zip(ids).find(|(count, id)| ids[*count..].contains(id)) {
        Some((_, id)) => Err(format!("lists upstream {id} twice")),
        None => Ok(ids.into()),
    }
}

fn name_and_description(settings: &Object) -> Value {
    json!({ "name": settings["name"], "description": settings["description"].as_str().unwrap_or_default() })
}

/// The settings that differ from those of `registry`. The API clears a text if it is empty, and keeps it if it is null.
fn changed_settings(registry: &Object, settings: &Object) -> Object {
    let requested = |object: &Object, name: &str| match field(object, name) {
        Value::Null => Value::from(""),
        value => value.clone(),
    };

    let mut changed = Object::new();
    for name in ["name", "description", "prefix", "official_images", "anonymous_pull"] {
        let wanted = requested(settings, name);
        if wanted != requested(registry, name) {
            changed.insert(name.to_owned(), wanted);
        }
    }
    // Unless this is set, the server's choice stays.
    let auto_upstreams = field(settings, "auto_upstreams");
    if !auto_upstreams.is_null() && auto_upstreams != field(registry, "auto_upstreams") {
        changed.insert("auto_upstreams".to_owned(), auto_upstreams.clone());
    }
    changed
}

#[async_trait]
impl Resource for Registry {
    fn schema(&self) -> Schema {
        Schema {
            name: "registry",
            description: "A virtual registry: one address for several upstreams, which are tried in order. Deleting \
                          it does not delete its upstreams.",
            attributes: vec![
                Attribute::group("The ID of the group that owns it."),
                Attribute::of(&spec::REGISTRY, "name"),
                Attribute::of(&spec::REGISTRY, "description"),
                Attribute::of(&spec::REGISTRY, "anonymous_pull"),
                Attribute::of(&spec::REGISTRY, "prefix"),
                Attribute::of(&spec::REGISTRY, "official_images"),
                Attribute::of(&spec::REGISTRY, "auto_upstreams"),
                Attribute::of(&spec::REGISTRY, "open_shared_upstreams"),
                Attribute::required(
                    "upstream_ids",
                    Type::list_of(Type::Id("upstream")),
                    "The IDs of all its upstreams, in lookup order. Only an admin can add an upstream from another \
                     group; applying with a maintainer's token leaves such an upstream in place.",
                )
                .parser(distinct),
                Attribute::computed(
                    "pull_prefix",
                    Type::Text,
                    "The path between the host and the repository in an image name. The same Terraform code produces \
                     the same path on every server.",
                )
                .following(&["name", "prefix"]),
                Attribute::id("The ID of the registry."),
            ],
        }
    }

    async fn list(&self, server: &Server<'_>) -> Result<Vec<Object>, Failure> {
        Ok(server.list(v1::LIST_REGISTRIES.unfiltered()).await?.into_iter().map(with_upstream_ids).collect())
    }

    async fn read(&self, server: &Server<'_>, id: u64) -> Result<Option<Object>, Failure> {
        Ok(server.get(v1::SHOW_REGISTRY.id(id)).await?.map(with_upstream_ids))
    }

    async fn managed(&self, server: &Server<'_>, state: &Object, mut actual: Object) -> Result<Object, Failure> {
        let mut ids = upstream_ids(&actual);
        for (index, _) in added_by_admin(server, &actual, &upstream_ids(state)).await?.into_iter().rev() {
            ids.remove(index);
        }
        actual.insert("upstream_ids".to_owned(), ids.into());
        Ok(actual)
    }

    async fn create(&self, server: &Server<'_>, settings: &Object) -> Result<Object, Failure> {
        let group = GroupName::Id(id(settings, "group_id"));
        server.send(v1::CREATE_REGISTRY.id(group).unchecked_fields(name_and_description(settings))).await
    }

    /// Applies the registry settings that the create request cannot carry. Anonymous pulls are disabled before the list
    /// of upstreams is changed, and enabled only after it. This order ensures that no upstream is briefly open to
    /// anonymous clients by accident.
    async fn complete(&self, server: &Server<'_>, created: &Object, settings: &Object) -> Result<Object, Failure> {
        let id = id(created, "id");
        let mut registry = existing(self, server, id).await?;

        let mut ids = upstream_ids(settings);
        for (index, id) in added_by_admin(server, &registry, &ids).await? {
            ids.insert(index.min(ids.len()), id);
        }

        let mut changed = changed_settings(&registry, settings);
        let update = |fields: Object| v1::UPDATE_REGISTRY.id(id).unchecked_fields(Value::Object(fields));
        let mut requests = Vec::new();
        if upstream_ids(&registry) != ids {
            let (opening, rest): (Object, Object) = changed.into_iter().partition(|(_, value)| *value == true);
            requests.extend((!rest.is_empty()).then(|| update(rest)));
            changed = opening;

            let order = json!({
                "upstream_ids": ids,
                "if_upstream_ids": upstream_ids(&registry),
                "open_shared_upstreams": settings["open_shared_upstreams"],
            });
            requests.push(v1::REPLACE_REGISTRY_UPSTREAMS.id(id).unchecked_fields(order));
        }
        if !changed.is_empty() {
            changed.insert("open_shared_upstreams".to_owned(), settings["open_shared_upstreams"].clone());
            requests.push(update(changed));
        }

        if requests.len() > 1 {
            let steps = requests.iter().cloned().map(Into::into).collect();
            server.check_all(steps).await?;
        }
        for request in requests {
            let is_list = request.operation.id == v1::REPLACE_REGISTRY_UPSTREAMS.operation.id;
            let sent = server.send(request).await;
            registry = sent.map_err(|failure| if is_list { failure.about("upstream_ids") } else { failure })?;
        }
        Ok(registry)
    }

    async fn update(&self, server: &Server<'_>, _: u64, prior: &Object, settings: &Object) -> Result<Object, Failure> {
        self.complete(server, prior, settings).await
    }

    /// Removes all upstreams from the registry before deleting it. Otherwise the API would also delete the registry's
    /// unshared upstreams, although they are separate Terraform resources.
    async fn delete(&self, server: &Server<'_>, id: u64, _: &Object) -> Result<(), Failure> {
        if self.read(server, id).await?.is_some() {
            // A registry without upstreams serves nothing, so the names that they own are not at risk.
            let api = server.api.accepting(AcceptedHazards::all());
            let server = Server { api: &api, action: server.action.clone() };
            let none = UpstreamOrder { upstream_ids: Vec::new(), if_upstream_ids: None, open_shared_upstreams: None };
            server.send(v1::REPLACE_REGISTRY_UPSTREAMS.id(id).fields(&none)).await?;
        }
        server.delete(v1::DELETE_REGISTRY.id(id)).await
    }
}
