//! Lets an import name an object instead of giving its ID.

use roadstead_api::v1;
use roadstead_cli_common::text_forms::shown;

use crate::failure::Failure;
use crate::lifecycle::{Resource, Server, missing};
use crate::resources;
use crate::values::{Object, field, id, id_text};

/// Returns the ID for the text of an import, which is an ID, a name, or `GROUP/NAME`.
pub(super) async fn resolve(
    resource: &'static dyn Resource,
    server: &Server<'_>,
    text: &str,
) -> Result<String, Failure> {
    let is_id = text.split('/').next().is_some_and(|start| start.parse::<u64>().is_ok());
    let named = match resources::named_by(resource) {
        Some(named) if !is_id => named,
        _ => return Ok(text.to_owned()),
    };

    let groups = server.list(v1::LIST_GROUPS).await?;
    let mut objects = named.list(server).await?;
    objects.retain(|object| has_name(object, text, &groups));

    let ids: Vec<String> = objects.iter().map(id_text).collect();
    match ids.as_slice() {
        [] => Err(missing(named, text)),
        [only] => Ok(only.clone()),
        _ => Err(Failure::new(shown(&format!("`{text}` is ambiguous; import one of the IDs {}", ids.join(", "))))),
    }
}

fn has_name(object: &Object, text: &str, groups: &[Object]) -> bool {
    let Some(name) = field(object, "name").as_str().or(field(object, "path").as_str()) else { return false };
    let group = groups.iter().find(|group| id(group, "id") == id(object, "group_id"));
    let path = group.and_then(|group| field(group, "path").as_str());

    text == name || path.is_some_and(|path| text == format!("{path}/{name}"))
}
