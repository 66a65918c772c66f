//! The resource `roadstead_upstream`: a remote registry that images are fetched from, with its credentials and its
//! allow and deny filters.

use async_trait::async_trait;
use roadstead_api::{spec, v1};
use serde_json::json;

use crate::failure::Failure;
use crate::lifecycle::{Resource, Server};
use crate::schema::{Attribute, Schema, Type};
use crate::values::{Object, Values, field};

/// If one of these attributes changes, the update has to send the password again.
const BOUND_TO_PASSWORD: [&str; 6] = ["url", "token_host", "auth", "auth_as", "username", "password_wo_version"];

pub(super) struct Upstream;

pub(super) fn data_source() -> Schema {
    Schema {
        name: "upstream",
        description: "Looks up an existing upstream, such as one shared by another group.",
        attributes: vec![
            Attribute::required("group_id", Type::Id("group"), "The ID of the group that owns it."),
            Attribute::required("name", Type::Text, "The name of the upstream."),
            Attribute::id("The ID of the upstream."),
        ],
    }
}

fn attributes() -> Vec<Attribute> {
    let mut attributes = vec![Attribute::group("The ID of the group that owns it.")];
    attributes.extend(["name", "url", "username"].map(|name| Attribute::of(&spec::UPSTREAM, name)));
    attributes.extend([
        Attribute::write_only(
            "password_wo",
            "The password for `username`. It is sent when the upstream is created, and when `url`, `token_host`, \
             `auth`, `auth_as`, `username` or `password_wo_version` changes.",
        ),
        Attribute::optional("password_wo_version", Type::Number, "Change this number to send a new password."),
    ]);
    attributes.extend(spec::upstream_settings().map(Attribute::from));
    attributes.push(Attribute::id("The ID of the upstream."));
    attributes
}

fn has_username(settings: &Object) -> bool {
    field(settings, "username").as_str().is_some_and(|username| !username.is_empty())
}

/// Whether a request has to include the upstream's password. The server never reveals the stored password, so a change
/// of the password itself cannot be detected. The password is therefore sent for a new upstream, and whenever an
/// attribute in `BOUND_TO_PASSWORD` changes. One of these is the URL, because the server discards the password when the
/// URL changes.
fn sends_password(prior: Option<&Object>, settings: &Object) -> bool {
    let is_unchanged = |prior| BOUND_TO_PASSWORD.iter().all(|name| field(prior, name) == field(settings, name));
    has_username(settings) && !prior.is_some_and(is_unchanged)
}

/// Builds the body of a create or update request. The API leaves a null field unchanged, and clears a field that is
/// empty.
fn fields(prior: Option<&Object>, settings: &Object) -> Object {
    let mut fields = settings.clone();
    let password = fields.remove("password_wo").unwrap_or_default();
    fields.remove("password_wo_version");
    for setting in spec::upstream_settings() {
        fields.insert(setting.name.clone(), setting.requested(field(settings, &setting.name)));
    }

    if sends_password(prior, settings) {
        fields.insert("password".to_owned(), password);
    } else if has_username(settings) {
        // The request has no password, so it also omits the URL, the token host and the user name. Someone may have
        // changed one of them on the server since the plan was made. If the request changed it back, the server would
        // discard the stored password, or pair it with the wrong user name.
        fields.remove("url");
        fields.remove("token_host");
        fields.remove("username");
    } else {
        fields.extend(["username", "password"].map(|name| (name.to_owned(), "".into())));
    }
    fields
}

#[async_trait]
impl Resource for Upstream {
    fn schema(&self) -> Schema {
        Schema {
            name: "upstream",
            description: "A registry that images are fetched from, with its credentials and filters. Virtual \
                          registries refer to it in `upstream_ids`. Deleting it also deletes its cached images.",
            attributes: attributes(),
        }
    }

    async fn read(&self, server: &Server<'_>, id: u64) -> Result<Option<Object>, Failure> {
        server.get(v1::SHOW_UPSTREAM.id(id)).await
    }

    fn check_plan(&self, prior: Option<&Object>, planned: &Values, config: &Values) -> Result<(), Failure> {
        // The password is not validated while the URL or a credential attribute is still unknown. Terraform plans again
        // once the values are known.
        if BOUND_TO_PASSWORD.iter().any(|name| config.unknown.contains_key(*name)) {
            return Ok(());
        }
        if config.has("password_wo") && !has_username(&planned.known) {
            return Err(Failure::invalid("password_wo", "needs a username"));
        }
        if !config.has("password_wo") && sends_password(prior, &planned.known) {
            let reason = "is missing: it is sent for a new upstream, and when url, token_host, auth, auth_as, username or password_wo_version changes";
            return Err(Failure::invalid("password_wo", reason));
        }

        let is_ignored = |attribute: &Attribute| {
            ["url", "token_host"].contains(&attribute.name)
                && !attribute.is_same(field(&planned.known, attribute.name), field(&config.known, attribute.name))
        };
        if sends_password(prior, &planned.known)
            && let Some(address) = attributes().into_iter().find(is_ignored)
        {
            let reason = "is another one at the server, and the password is sent only to the one in the code; remove it from ignore_changes";
            return Err(Failure::invalid(address.name, reason));
        }
        Ok(())
    }

    async fn list(&self, server: &Server<'_>) -> Result<Vec<Object>, Failure> {
        let mut all = server.list(v1::LIST_UPSTREAMS.unfiltered()).await?;
        all.retain(|upstream| field(upstream, "automatic").is_null());
        Ok(all)
    }

    async fn create(&self, server: &Server<'_>, settings: &Object) -> Result<Object, Failure> {
        server.send(v1::CREATE_UNLINKED_UPSTREAM.unchecked_fields(fields(None, settings).into())).await
    }

    async fn update(&self, server: &Server<'_>, id: u64, prior: &Object, settings: &Object) -> Result<Object, Failure> {
        let mut fields = fields(Some(prior), settings);
        fields.remove("group_id");
        server.send(v1::UPDATE_UPSTREAM.id(id).unchecked_fields(fields.into())).await
    }

    /// Deletes the upstream. Fails if a registry of another group uses it. Also fails if any registry uses it while it
    /// reserves image names (`owns`), because other upstreams could then serve those names.
    ///
    /// This is checked here because Terraform deletes an upstream first and updates the registries afterwards, and that
    /// update may fail.
    async fn delete(&self, server: &Server<'_>, id: u64, _: &Object) -> Result<(), Failure> {
        let upstream = self.read(server, id).await?.unwrap_or_default();
        for link in field(&upstream, "registry_upstreams").as_array().into_iter().flatten() {
            let number = link["registry_id"].as_u64().unwrap_or_default();
            let registry = server.get(v1::SHOW_REGISTRY.id(number)).await?.unwrap_or_default();
            let reason = if field(&registry, "group_id") != field(&upstream, "group_id") {
                "in another group uses it; remove it from that registry first, or add a `moved` block if only the \
                 label has changed"
            } else if *field(&upstream, "owns") != json!([]) {
                "still uses it, and would ask other upstreams for the images that it owns; remove it from \
                 upstream_ids first, in a separate apply"
            } else {
                continue;
            };
            return Err(Failure::new(format!("cannot {}: registry {number} {reason}", server.action)));
        }

        server.delete(v1::DELETE_UPSTREAM.id(id)).await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::state;

    fn block(attributes: &Value) -> Values {
        let mut known =
            Object::from_iter([("name".to_owned(), json!("new")), ("url".to_owned(), json!("https://a.example"))]);
        known.extend(attributes.as_object().unwrap().clone());
        Values { known, ..Values::default() }
    }

    #[test]
    fn an_omitted_ttl_is_left_to_the_server_and_then_kept() {
        const TTL: &str = "ttl_seconds";
        let schema = Upstream.schema();
        let config = block(&json!({ "owns": ["acme/**"] }));

        let creation = state::plan(&schema, None, &config).values;
        assert!(creation.unknown.contains_key(TTL));
        assert_eq!(fields(None, &state::settings(&schema, &creation.known, &config.known))[TTL], Value::Null);

        let created = state::State::default().applied(&schema, &creation.known, &block(&json!({ TTL: 1 })).known);
        let update = state::plan(&schema, Some(&created.attributes), &block(&json!({ "owns": [] }))).values;
        assert_eq!(update.known[TTL], 1);
    }

    #[test]
    fn the_password_of_a_new_upstream_is_checked_although_its_sign_in_is_not_known_yet() {
        let config = block(&json!({ "username": "me" }));
        let planned = state::plan(&Upstream.schema(), None, &config).values;
        let refused = Upstream.check_plan(None, &planned, &config).unwrap_err().to_string();
        assert!(refused.starts_with("password_wo is missing"), "{refused}");
    }
}
