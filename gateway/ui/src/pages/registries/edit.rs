//! The forms that change a registry's name and access settings, empty its cache, or delete it.

use askama::Template;
use axum::extract::Path;
use roadstead_api::{FullRegistry, FullRegistryFields, RegistryFields, RegistrySpec, v1};

use super::address;
use crate::components::{Form, Question};
use crate::error::Result;
use crate::fields::Fields;
use crate::pages::pull_paths;
use crate::visit::Visit;

#[derive(Template)]
#[template(path = "registries/edit.html")]
struct EditRegistry<'a> {
    visit: &'a Visit,
    registry: &'a FullRegistry,
    /// Says which pulls need a token.
    access: String,
    form: Form,
}

fn values(registry: &FullRegistry) -> Fields {
    Fields::of("name", &registry.common.name)
        .with("description", registry.common.description.as_deref().unwrap_or_default())
        .with("prefix", registry.prefix.as_deref().unwrap_or_default())
        .with("official_images", registry.official_images)
        .with("auto_upstreams", registry.auto_upstreams)
        .with("anonymous_pull", registry.anonymous_pull)
}

pub async fn show(visit: Visit, Path(id): Path<u64>) -> Result {
    let registry = visit.changeable_registry(id).await?;
    let form = Form::editing(values(&registry));
    render(&visit, &registry, form).await
}

async fn render(visit: &Visit, registry: &FullRegistry, form: Form) -> Result {
    let access = pull_paths::access(&pull_paths::read(visit, registry.common.id).await?);
    visit.page("Registry settings", &EditRegistry { visit, registry, access, form })
}

pub async fn save(visit: Visit, Path(id): Path<u64>) -> Result {
    let registry = visit.changeable_registry(id).await?;
    if let Err(error) = update_registry(&visit, &registry).await {
        let form = Form::refused(&visit.form, error)?;
        return render(&visit, &registry, form).await;
    }
    visit.done(&address(id), "Saved the registry’s settings.")
}

async fn update_registry(visit: &Visit, registry: &FullRegistry) -> Result<()> {
    let form = &visit.form;
    let id = registry.common.id;
    Form::check_current(form, &values(registry))?;

    let changed = |name, before: bool| {
        let now = form.has(name);
        (now != before).then_some(now)
    };
    let changes_prefix = visit.is_admin() && form.optional("prefix") != registry.prefix;
    let access = FullRegistryFields {
        anonymous_pull: changed("anonymous_pull", registry.anonymous_pull),
        official_images: changed("official_images", registry.official_images),
        auto_upstreams: changed("auto_upstreams", registry.auto_upstreams),
        prefix: changes_prefix.then(|| form.text("prefix").to_owned()),
        open_shared_upstreams: form.parsed("open_shared_upstreams"),
    };
    let common = RegistryFields {
        name: Some(form.text("name").to_owned()),
        description: Some(form.text("description").to_owned()),
    };
    visit.api.call(v1::UPDATE_REGISTRY.id(id).fields(&RegistrySpec { common, access })).await?;
    Ok(())
}

pub async fn purge(visit: Visit, Path(id): Path<u64>) -> Result {
    let name = visit.changeable_registry(id).await?.common.name;
    let question = Question::new(
        format!("Purge the cache of “{name}”?"),
        "This deletes the cached images of upstreams that no other registry uses. They are downloaded again on \
         their next pull.",
        address(id),
    );
    let notice = format!("Purged the cache of “{name}”. Shared upstreams have kept their images.");
    visit.ask_and_call(question, v1::PURGE_REGISTRY.id(id), &address(id), &notice).await
}

pub async fn delete(visit: Visit, Path(id): Path<u64>) -> Result {
    let name = visit.changeable_registry(id).await?.common.name;
    let question = Question::new(
        format!("Delete “{name}”?"),
        "All pulls from this registry will fail. Upstreams that no other registry uses are also deleted, with their \
         credentials and cached images. A new registry would get a different address.",
        address(id),
    )
    .must_type(&name);
    visit.ask_and_call(question, v1::DELETE_REGISTRY.id(id), "/ui/registries", &format!("Deleted “{name}”.")).await
}
