//! The resource `roadstead_webhook`: a receiver of a group's notices.

use async_trait::async_trait;
use roadstead_api::{GroupName, Role, WebhookName, v1};
use roadstead_proto::configuration::webhook::parse_address;
use serde_json::{Value, json};

use super::named::{Key, ListedByGroup, id_attribute};
use super::team::parse_patterns;
use crate::failure::Failure;
use crate::lifecycle::{Resource, Server, missing};
use crate::schema::{Attribute, Schema, Type};
use crate::values::{Object, Values, field};

/// Each write-only attribute, with the attribute whose change has it sent again.
const VERSIONED: [(&str, &str); 2] = [("address_wo", "address_wo_version"), ("secret_wo", "secret_wo_version")];

pub(super) struct Webhook;

fn check_address(address: &Value) -> Result<Value, String> {
    parse_address(address.as_str().unwrap_or_default())?;
    Ok(address.clone())
}

/// The host of `address_wo`, as the server reports it.
fn configured_host(config: &Object) -> Option<String> {
    let url = parse_address(field(config, "address_wo").as_str()?).ok()?;
    Some(url.authority().to_owned())
}

#[async_trait]
impl ListedByGroup for Webhook {
    async fn of_group(&self, server: &Server<'_>, group: u64) -> Result<Vec<Object>, Failure> {
        let webhooks = match server.call(v1::LIST_WEBHOOKS.id(GroupName::Id(group)).read_as::<Vec<Object>>()).await {
            Err(error) if error.is_not_found() => Vec::new(),
            webhooks => webhooks?,
        };
        Ok(webhooks.into_iter().map(|webhook| Key { group, ..Key::of(&webhook) }.label(webhook)).collect())
    }
}

impl Webhook {
    async fn stored(&self, server: &Server<'_>, key: &Key) -> Result<Object, Failure> {
        let id = key.id();
        self.find(server, &id).await?.ok_or_else(|| missing(self, &id))
    }
}

#[async_trait]
impl Resource for Webhook {
    fn schema(&self) -> Schema {
        Schema {
            name: "webhook",
            description: "A webhook that receives notices about the images that a group uses. Its address and signing \
                          secret are not stored in the state.",
            attributes: vec![
                Attribute::group("The ID of the group."),
                Attribute::required("name", Type::Text, "The name, which must be unique within the group.").replaces(),
                Attribute::write_only(
                    "address_wo",
                    "The URL that notices are posted to. It is sent when the webhook is created, and when its host \
                     or `address_wo_version` changes.",
                )
                .parser(check_address),
                Attribute::optional("address_wo_version", Type::Number, "Change this number to send a new address."),
                Attribute::write_only(
                    "secret_wo",
                    "The signing secret: `whsec_` followed by 24 to 64 bytes in Base64. If omitted, the server \
                     generates a secret that is never shown.",
                ),
                Attribute::optional("secret_wo_version", Type::Number, "Change this number to send a new secret."),
                Attribute::optional(
                    "teams",
                    Type::list_of(Type::Text),
                    "Patterns for the teams whose images the webhook receives notices about. Leave empty for all \
                     teams.",
                )
                .default(json!([]))
                .parser(parse_patterns),
                Attribute::optional("reports_moves", Type::Bool, "Whether to send a notice when a tag moves.")
                    .default(false),
                Attribute::computed("host", Type::Text, "The host in the webhook's address."),
                id_attribute(),
            ],
        }
    }

    /// Plans the host of the configured address, so that a webhook that was pointed elsewhere shows as drift.
    fn complete_plan(&self, planned: &mut Values, config: &Values) {
        if config.unknown.contains_key("address_wo") {
            planned.known.remove("host");
            planned.insert_unknown("host");
        } else if let Some(host) = configured_host(&config.known) {
            planned.unknown.remove("host");
            planned.known.insert("host".to_owned(), host.into());
        }
    }

    fn check_plan(&self, prior: Option<&Object>, planned: &Values, config: &Values) -> Result<(), Failure> {
        if prior.is_none() && !config.has("address_wo") {
            return Err(Failure::invalid("address_wo", "is missing: a new webhook needs an address"));
        }

        for (attribute, version) in VERSIONED {
            let has_new_version = planned.has(version)
                && prior.is_none_or(|prior| field(prior, version) != field(&planned.known, version));
            if has_new_version && !config.has(attribute) {
                return Err(Failure::invalid(attribute, format!("is missing: it is sent when {version} changes")));
            }
        }
        Ok(())
    }

    async fn list(&self, server: &Server<'_>) -> Result<Vec<Object>, Failure> {
        // Readers may export the configuration, but may not see webhooks.
        if server.caller().await?.role < Role::Maintainer {
            return Ok(Vec::new());
        }

        self.of_own_groups(server).await
    }

    async fn find(&self, server: &Server<'_>, id: &str) -> Result<Option<Object>, Failure> {
        self.with_id(server, id).await
    }

    async fn create(&self, server: &Server<'_>, settings: &Object) -> Result<Object, Failure> {
        let key = Key::of(settings);
        key.check_absent(self, server).await?;

        let fields = json!({
            "name": key.name,
            "address": settings["address_wo"],
            "secret": settings["secret_wo"],
            "teams": settings["teams"],
            "reports_moves": settings["reports_moves"],
            "if_absent": true,
        });
        server.send(v1::PUT_WEBHOOK.id(GroupName::Id(key.group)).unchecked_fields(fields)).await?;
        Ok(key.label(Object::from_iter([("host".to_owned(), configured_host(settings).into())])))
    }

    async fn update(&self, server: &Server<'_>, _: u64, prior: &Object, settings: &Object) -> Result<Object, Failure> {
        let key = Key::of(prior);
        let has_changed = |name: &str| field(prior, name) != field(settings, name);
        let has_new_host = configured_host(settings).is_some_and(|host| *field(prior, "host") != host);

        let mut fields =
            json!({ "name": key.name, "teams": settings["teams"], "reports_moves": settings["reports_moves"] });
        if has_new_host || has_changed("address_wo_version") {
            fields["address"] = settings["address_wo"].clone();
        }
        if has_changed("secret_wo_version") {
            fields["secret"] = settings["secret_wo"].clone();
        }

        server.call(v1::UPDATE_WEBHOOK.id(GroupName::Id(key.group)).unchecked_fields(fields)).await?;
        self.stored(server, &key).await
    }

    async fn delete(&self, server: &Server<'_>, _: u64, prior: &Object) -> Result<(), Failure> {
        let Key { group, name } = Key::of(prior);
        server.delete(v1::DELETE_WEBHOOK.id(GroupName::Id(group)).fields(&WebhookName { name })).await
    }
}
