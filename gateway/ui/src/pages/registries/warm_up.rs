//! The forms for warm-ups, which download images before a client pulls them, either once or on a schedule.

use askama::Template;
use axum::extract::Path;
use futures::stream;
use roadstead_api::{FullRegistry, ScheduledWarmUp, WARM_UP_HOURS_DEFAULT, WarmUpFields, WarmUpSpec, WarmedImage, v1};
use roadstead_proto::image_reference::{ImageReference, without_command};

use super::address;
use crate::components::{Form, ImageName, Prose, Sign};
use crate::error::{PageError, Result, optional};
use crate::fields::Fields;
use crate::format;
use crate::progress;
use crate::visit::Visit;

pub async fn scheduled(visit: &Visit, id: u64) -> Result<Option<ScheduledWarmUp>> {
    let warm_up = optional(visit.api.call(v1::SHOW_WARM_UP.id(id)).await)?;
    Ok(warm_up.filter(|warm_up| !warm_up.is_empty()))
}

#[derive(Template)]
#[template(path = "registries/warm_up.html")]
struct WarmUpPage<'a> {
    registry: &'a FullRegistry,
    is_scheduled: bool,
    form: Form,
}

#[derive(Template)]
#[template(path = "registries/downloads.html")]
struct Downloads {
    registry: u64,
    images: u64,
}

/// The final result of one image's download, rendered as a list item.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<li>{% if let Some(error) = self.0.error %}{{ Sign::Bad }}<div><h2>{{ ImageName::new(self.0.image.as_str()) }}</h2><p>{{ Prose::new(error) }}</p></div>
        {%- else %}{{ Sign::Well }}<div><h2>{{ ImageName::new(self.0.image.as_str()) }}</h2><p>Cached: {{ format::bytes(self.0.bytes) }}</p></div>{% endif %}</li>"#
)]
struct Finished(WarmedImage);

fn values(warm_up: Option<&ScheduledWarmUp>) -> Fields {
    match warm_up {
        Some(warm_up) => Fields::of("images", warm_up.images.join("\n"))
            .with("platforms", warm_up.platforms.join(", "))
            .with("pulled_days", warm_up.pulled_days.map(|days| days.to_string()).unwrap_or_default())
            .with("every_hours", warm_up.every_hours),
        None => Fields::of("every_hours", WARM_UP_HOURS_DEFAULT),
    }
}

pub async fn show(visit: Visit, Path(id): Path<u64>) -> Result {
    let registry = visit.changeable_registry(id).await?;
    let warm_up = scheduled(&visit, id).await?;

    let form = Form::editing(values(warm_up.as_ref()));
    visit.page("Warm-up", &WarmUpPage { registry: &registry, is_scheduled: warm_up.is_some(), form })
}

pub async fn submit(visit: Visit, Path(id): Path<u64>) -> Result {
    let registry = visit.registry(id).await?;
    let error = match run_action(&visit, id).await {
        Ok(response) => return Ok(response),
        Err(error) => error,
    };

    let is_scheduled = scheduled(&visit, id).await?.is_some();
    visit.page("Warm-up", &WarmUpPage { registry: &registry, is_scheduled, form: Form::refused(&visit.form, error)? })
}

async fn run_action(visit: &Visit, id: u64) -> Result {
    let form = &visit.form;
    match form.text("action") {
        "stop" => {
            visit.api.call(v1::DELETE_WARM_UP.id(id)).await?;
            visit.done(&address(id), "Deleted the warm-up schedule.")
        }
        "schedule" => {
            Form::check_current(form, &values(scheduled(visit, id).await?.as_ref()))?;
            let pulled_days = form.has("pulled_days").then(|| form.parsed("pulled_days").unwrap_or(0));
            let fields = WarmUpSpec {
                warm_up: requested(form)?,
                pulled_days,
                every_hours: Some(form.parsed("every_hours").unwrap_or(0)),
            };
            if fields.warm_up.images.is_empty() && pulled_days.is_none() {
                return Err(PageError::field("images", "enter at least one image, or include recently pulled tags"));
            }

            visit.api.call(v1::SCHEDULE_WARM_UP.id(id).fields(&fields)).await?;
            visit.done(&address(id), "Saved the warm-up schedule.")
        }
        _ => download_now(visit, id, requested(form)?).await,
    }
}

/// Reads the list of images. It may be pasted from a file or a script, so it can have comments and pull commands.
fn requested(form: &Fields) -> Result<WarmUpFields> {
    let mut images = Vec::new();
    for (number, line) in (1..).zip(form.text("images").lines()) {
        let content = line.split('#').next().unwrap_or_default().trim();
        // A command is passed on whole, because it may name a platform.
        let is_command = without_command(content) != content;
        let entries = if is_command { vec![content] } else { content.split(',').map(str::trim).collect() };

        for image in entries.into_iter().filter(|image| !image.is_empty()) {
            if image.parse::<ImageReference>().is_err() {
                let reason = format!("line {number} is neither an image name nor a command that pulls one image");
                return Err(PageError::field("images", reason));
            }
            images.push(image.to_owned());
        }
    }
    Ok(WarmUpFields { images, platforms: form.has("platforms").then(|| form.words("platforms")) })
}

/// Starts the downloads, and returns a page that shows the result of each image as it arrives.
async fn download_now(visit: &Visit, id: u64, warm_up: WarmUpFields) -> Result {
    if warm_up.images.is_empty() {
        return Err(PageError::field("images", "enter at least one image"));
    }

    let lines = visit.api.lines(v1::WARM_UP.id(id).fields(&warm_up)).await?;
    let results = stream::unfold(lines, |mut lines| async move {
        let image: WarmedImage = lines.next().await.ok()??;
        // While an image is still downloading, only a line break is sent to the browser. It keeps proxies from closing
        // the connection as idle.
        let has_ended = image.is_complete || image.error.is_some();
        let html = if has_ended { Finished(image).to_string() } else { "\n".to_owned() };
        Some((html, lines))
    });

    let page = visit.page("Warm-up", &Downloads { registry: id, images: warm_up.images.len() as u64 })?;
    progress::growing(page, results).await
}
