//! The forms that remove images from the cache (purge) or download them again.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use askama::Template;
use axum::extract::Path;
use http::StatusCode;
use parking_lot::Mutex;
use roadstead_api::hazard::PreviewStep;
use roadstead_api::{Image, ImageDetailsQuery, ImagePurgeFields, PurgedImage, Request, WarmUpFields, WarmedImage, v1};
use roadstead_proto::image_reference::with_reference;
use tokio::sync::Semaphore;

use super::split_reference;
use crate::api::Api;
use crate::browser::local_target;
use crate::components::{ImageName, Pager, Question, Sign};
use crate::error::{PageError, Result};
use crate::format::{bytes, counted, list, short_id};
use crate::visit::Visit;

/// Maximum number of image names that a confirmation page lists.
const NAMES_MAX: usize = 5;
/// "Download again" downloads at most this many tags of an image, the most pulled first.
const TAGS_MAX: usize = 10;
/// How long the handler of the "Download again" form waits for the download before it responds. The wait is short,
/// because reverse proxies abort long requests.
const DOWNLOAD_WAIT: Duration = Duration::from_secs(15);
/// Maximum number of concurrent download jobs for one group. A job keeps running in the background after the browser
/// has got its response, so jobs could otherwise pile up.
const DOWNLOADS_OF_A_GROUP_MAX: usize = 4;
static DOWNLOADS_BY_GROUP: Mutex<BTreeMap<u64, Weak<Semaphore>>> = Mutex::new(BTreeMap::new());

/// An image that was selected in a form. Its form value is `<upstream>/<repository>[:<tag>]`.
struct SelectedImage<'a> {
    stored: Image,
    reference: Option<&'a str>,
}

impl SelectedImage<'_> {
    fn name(&self) -> String {
        match self.reference {
            Some(digest) if digest.contains(':') => format!("{}@{}", self.stored.name, short_id(digest)),
            Some(tag) => with_reference(&self.stored.name, tag),
            None => self.stored.name.clone(),
        }
    }

    fn purge_request(&self) -> Request<PurgedImage> {
        let fields =
            ImagePurgeFields { image: self.stored.image.clone(), reference: self.reference.map(str::to_owned) };
        v1::PURGE_IMAGE.id(self.stored.upstream_id).fields(&fields)
    }
}

#[derive(Template)]
#[template(path = "images/failed.html")]
struct FailedPage<'a> {
    failed: Vec<&'a (String, WarmedImage)>,
    all: usize,
    next: &'a str,
}

pub async fn change_chosen(visit: Visit) -> Result {
    if !visit.is_maintainer() {
        return Err(PageError::new(StatusCode::FORBIDDEN, ""));
    }

    let address = |name: &str| visit.form.has(name).then(|| local_target(visit.form.text(name)));
    let next = address("next").unwrap_or("/ui/images");
    let chosen = selected_images(&visit).await?;
    if chosen.is_empty() {
        return visit.done(next, "Nothing was changed, because no cached image was selected.");
    }

    match visit.form.text("change") {
        "download" => download_again(&visit, &chosen, next).await,
        "purge" => {
            let question = purge_question(&chosen, address("back").unwrap_or(next));
            if question.is_answered(&visit.form) {
                return purge(&visit, &chosen, next).await;
            }
            visit.ask_about_all(question, purge_steps(&chosen)).await
        }
        _ => Err(PageError::field("change", "must be `download` or `purge`")),
    }
}

/// Looks up the images that were selected in the submitted form. Those that are no longer cached are left out.
async fn selected_images(visit: &Visit) -> Result<Vec<SelectedImage<'_>>> {
    let values: Vec<&str> = visit.form.all("image").take(Pager::ROWS).collect();
    let mut chosen = Vec::new();
    for value in values {
        let Some((upstream, name)) = value.split_once('/') else { continue };
        let (repository, reference) = split_reference(name);
        let found = super::named(visit, repository, 100).await?;
        let is_chosen = |image: &Image| image.image == repository && upstream.parse() == Ok(image.upstream_id);
        if let Some(stored) = found.images.into_iter().find(is_chosen) {
            chosen.push(SelectedImage { stored, reference });
        }
    }
    Ok(chosen)
}

/// Names the selected images in a message: by name if there is one, and otherwise by their number, such as "3 images".
fn subject(chosen: &[SelectedImage<'_>]) -> String {
    match chosen {
        [image] => image.name(),
        _ => counted(chosen.len() as u64, "image"),
    }
}

fn purge_question(chosen: &[SelectedImage<'_>], back: &str) -> Question {
    let mut names: Vec<String> = chosen.iter().take(NAMES_MAX).map(SelectedImage::name).collect();
    if chosen.len() > NAMES_MAX {
        names.push(format!("{} more", chosen.len() - NAMES_MAX));
    }

    let own: u64 = chosen.iter().map(|image| image.stored.bytes.saturating_sub(image.stored.shared_bytes)).sum();
    let shared = if chosen.iter().any(|image| image.stored.shared_bytes > 0) { " Shared layers are kept." } else { "" };
    let (effect, freed) = if chosen.iter().any(|image| image.reference.is_some()) {
        ("Layers that other tags or images use are kept.".to_owned(), None)
    } else {
        let freed = format!("This frees {}.{shared}", bytes(own));
        (format!("This removes all tags of {} from the cache.", list(&names)), Some(freed))
    };

    let them = if chosen.len() == 1 { "it" } else { "them" };
    Question::new(
        format!("Purge {}?", subject(chosen)),
        format!("{effect} The next pull downloads {them} again from the upstream."),
        back,
    )
    .with_figures(freed)
}

fn purge_steps(chosen: &[SelectedImage<'_>]) -> Vec<PreviewStep> {
    chosen.iter().map(|image| image.purge_request().into()).collect()
}

async fn purge(visit: &Visit, chosen: &[SelectedImage<'_>], next: &str) -> Result {
    visit.check_all(purge_steps(chosen)).await?;

    let mut is_complete = true;
    for image in chosen {
        is_complete &= visit.api.call(image.purge_request()).await?.is_complete;
    }

    let subject = subject(chosen);
    if is_complete {
        visit.done(next, format!("Purged {subject}."))
    } else {
        visit.done(
            next,
            format!("Purged only some tags of {subject}, because there are too many. Purge again to continue."),
        )
    }
}

async fn download_again(visit: &Visit, chosen: &[SelectedImage<'_>], next: &str) -> Result {
    let mut by_registry = BTreeMap::<u64, Vec<String>>::new();
    for SelectedImage { stored, .. } in chosen {
        let Some(id) = stored.registry_id else { continue };
        let query = ImageDetailsQuery { image: stored.image.clone() };
        let details = visit.api.call(v1::SHOW_IMAGE.id(id).fields(&query)).await?;
        let tags =
            details.tags.iter().filter(|tag| tag.upstream_id == stored.upstream_id).take(TAGS_MAX).map(|tag| &tag.tag);
        let untagged = if details.tags.is_empty() { details.newest_digest.as_ref() } else { None };
        let names = tags.chain(untagged).map(|reference| with_reference(&stored.name, reference));
        by_registry.entry(id).or_default().extend(names);
    }

    download(visit, by_registry, next).await
}

pub async fn download_one(visit: Visit, Path(name): Path<String>) -> Result {
    let registry = visit.query.parsed("registry").ok_or_else(PageError::not_found)?;
    let next = ImageName::address(&name, Some(registry));
    download(&visit, BTreeMap::from([(registry, vec![name])]), &next).await
}

async fn download(visit: &Visit, by_registry: BTreeMap<u64, Vec<String>>, next: &str) -> Result {
    let busy = |_| PageError::new(StatusCode::SERVICE_UNAVAILABLE, "too many downloads are running. Try again later");
    let permit = download_slots(visit.caller.group_id).try_acquire_owned().map_err(busy)?;

    let api = visit.api.clone();
    let running = tokio::spawn(async move {
        let _permit = permit;
        let mut results = Vec::new();
        for (registry, names) in by_registry {
            results.extend(warm_up(&api, registry, names).await?);
        }
        Ok::<_, PageError>(results)
    });

    let Ok(ended) = tokio::time::timeout(DOWNLOAD_WAIT, running).await else {
        return visit.done(next, "The download continues in the background. Reload this page to see the result.");
    };
    let results = ended.map_err(PageError::internal)??;

    let failed: Vec<_> = results.iter().filter(|(_, line)| !line.is_complete).collect();
    if !failed.is_empty() {
        return visit.page("Download failed", &FailedPage { failed, all: results.len(), next });
    }

    match &results[..] {
        [] => visit.done(next, "Nothing was downloaded, because no registry uses the upstream of these images."),
        [(name, line)] => visit.done(next, format!("{name} is up to date in the cache ({}).", bytes(line.bytes))),
        _ => visit.done(next, format!("{} tags are up to date in the cache.", results.len())),
    }
}

fn download_slots(group: u64) -> Arc<Semaphore> {
    let mut groups = DOWNLOADS_BY_GROUP.lock();
    groups.retain(|_, downloads| downloads.strong_count() > 0);
    let downloads = groups
        .get(&group)
        .and_then(Weak::upgrade)
        .unwrap_or_else(|| Arc::new(Semaphore::new(DOWNLOADS_OF_A_GROUP_MAX)));
    groups.insert(group, Arc::downgrade(&downloads));
    downloads
}

/// Downloads the images, and returns each name with the last progress line that the API sent for it.
async fn warm_up(api: &Api, registry: u64, names: Vec<String>) -> Result<Vec<(String, WarmedImage)>> {
    let fields = WarmUpFields { images: names.clone(), platforms: None };
    let mut lines = api.lines(v1::WARM_UP.id(registry).fields(&fields)).await?;

    let mut last = BTreeMap::new();
    while let Ok(Some(line)) = lines.next().await {
        last.insert(line.image.clone(), line);
    }

    let result = |name: String| {
        let unreported = || WarmedImage::failed(name.clone(), "the download was interrupted".to_owned());
        let line = last.get(&name).cloned().unwrap_or_else(unreported);
        (name, line)
    };
    Ok(names.into_iter().map(result).collect())
}
