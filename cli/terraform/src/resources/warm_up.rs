//! The resource `roadstead_warm_up`: the images that a virtual registry downloads regularly, before clients pull them.

use async_trait::async_trait;
use roadstead_api::{spec, v1};
use roadstead_proto::image_reference::{ImageReference, without_command};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::lifecycle::{Resource, Server, check_absent, existing};
use crate::schema::{Attribute, Schema, Type};
use crate::values::{Object, Values, field, id};

pub(super) struct WarmUp;

impl WarmUp {
    /// Reads the list of images that a registry pre-downloads regularly. In the API, the list has no ID, group or
    /// creation time, so the result takes these fields from the registry.
    async fn of_registry(&self, server: &Server<'_>, mut registry: Object) -> Result<Option<Object>, Failure> {
        let id = id(&registry, "id");
        let warm_up = server.get(v1::SHOW_WARM_UP.id(id)).await?.filter(|warm_up| !is_empty(warm_up));
        registry.insert("registry_id".to_owned(), id.into());
        Ok(warm_up.map(|warm_up| registry.into_iter().chain(warm_up).collect()))
    }
}

/// Whether nothing is downloaded. That is how the API reports that a registry has no warm-up.
fn is_empty(warm_up: &Object) -> bool {
    field(warm_up, "images").as_array().is_none_or(Vec::is_empty) && field(warm_up, "pulled_days").is_null()
}

/// Whether the text is a plain image name. The API also accepts a pasted pull command, but the provider does not,
/// because a command may contain a password.
fn is_image(text: &str) -> bool {
    without_command(text) == text && text.parse::<ImageReference>().is_ok()
}

fn parse_images(images: &Value) -> Result<Value, String> {
    let mut numbered = (1..).zip(images.as_array().into_iter().flatten());
    match numbered.find(|(_, image)| !image.as_str().is_some_and(is_image)) {
        Some((number, _)) => Err(format!(
            "item {number} is not an image name; write it as you would for docker pull, such as nginx:1.27"
        )),
        None => Ok(images.clone()),
    }
}

#[async_trait]
impl Resource for WarmUp {
    fn schema(&self) -> Schema {
        Schema {
            name: "warm_up",
            description: "The images that a virtual registry downloads on a schedule, before clients pull them. A \
                          registry can have one such list.",
            attributes: vec![
                Attribute::required("registry_id", Type::Id("registry"), "The ID of the virtual registry.").replaces(),
                Attribute::of(&spec::WARM_UP, "images").parser(parse_images),
                Attribute::of(&spec::WARM_UP, "platforms"),
                Attribute::of(&spec::WARM_UP, "every_hours"),
                Attribute::of(&spec::WARM_UP, "pulled_days"),
                Attribute::id("The ID of the virtual registry."),
            ],
        }
    }

    fn check_plan(&self, _: Option<&Object>, planned: &Values, _: &Values) -> Result<(), Failure> {
        if ["images", "pulled_days"].iter().all(|name| planned.known.contains_key(*name)) && is_empty(&planned.known) {
            return Err(Failure::invalid("images", "must have at least one image, unless pulled_days is set"));
        }
        Ok(())
    }

    async fn list(&self, server: &Server<'_>) -> Result<Vec<Object>, Failure> {
        let mut warm_ups = Vec::new();
        for registry in server.list(v1::LIST_REGISTRIES.unfiltered()).await? {
            warm_ups.extend(self.of_registry(server, registry).await?);
        }
        Ok(warm_ups)
    }

    async fn read(&self, server: &Server<'_>, id: u64) -> Result<Option<Object>, Failure> {
        let Some(registry) = server.get(v1::SHOW_REGISTRY.id(id)).await? else { return Ok(None) };
        self.of_registry(server, registry).await
    }

    async fn create(&self, server: &Server<'_>, settings: &Object) -> Result<Object, Failure> {
        let registry = id(settings, "registry_id");
        check_absent(self, server, registry).await?;
        self.update(server, registry, settings, settings).await?;
        existing(self, server, registry).await
    }

    async fn update(
        &self,
        server: &Server<'_>,
        id: u64,
        _prior: &Object,
        settings: &Object,
    ) -> Result<Object, Failure> {
        let fields = json!({
            "images": settings["images"],
            "platforms": settings["platforms"],
            "every_hours": settings["every_hours"],
            "pulled_days": settings["pulled_days"],
        });
        server.send(v1::SCHEDULE_WARM_UP.id(id).unchecked_fields(fields)).await
    }

    async fn delete(&self, server: &Server<'_>, id: u64, _: &Object) -> Result<(), Failure> {
        server.delete(v1::DELETE_WARM_UP.id(id)).await
    }
}
