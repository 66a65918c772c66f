//! The list of tags, and the list of referrers.

use std::collections::HashMap;

use http::StatusCode;
use http::header::LINK;
use serde_json::{Map, Value, json};

use crate::content::Content;
use crate::image::{Form, Manifest};
use crate::registry::TagList;
use crate::registry::answer::Answer;
use crate::registry::repositories::Repository;

pub(crate) fn answer(repository: &Repository, name: &str, query: &str, form: TagList) -> Answer {
    match form {
        TagList::Paginated => page(repository, name, query),
        TagList::WithManifests => with_manifests(repository, name),
        TagList::Refused(refusal) => refusal.into(),
    }
}

fn page(repository: &Repository, name: &str, query: &str) -> Answer {
    let mut limit = usize::MAX;
    let mut last = String::new();
    for (key, value) in url::form_urlencoded::parse(query.as_bytes()) {
        match &*key {
            "n" => limit = value.parse().unwrap_or(usize::MAX),
            "last" => last = value.into_owned(),
            _ => {}
        }
    }

    let mut rest = repository.tags().filter(|tag| *tag > last.as_str());
    let page: Vec<&str> = rest.by_ref().take(limit).collect();
    let answer = Answer::json(StatusCode::OK, &json!({ "name": name, "tags": page }));
    match page.last() {
        Some(last) if rest.next().is_some() => {
            answer.with(LINK, &format!("</v2/{name}/tags/list?n={limit}&last={last}>; rel=\"next\""))
        }
        _ => answer,
    }
}

/// Google's list, which grows by about 260 bytes with each manifest, whether or not it has a tag.
fn with_manifests(repository: &Repository, name: &str) -> Answer {
    let mut tags_by_digest: HashMap<&str, Vec<&str>> = HashMap::new();
    for (tag, digest) in repository.tagged_digests() {
        tags_by_digest.entry(digest).or_default().push(tag);
    }

    let mut manifests = Map::new();
    for manifest in repository.manifests() {
        let entry = json!({
            "mediaType": manifest.media_type(),
            "tag": tags_by_digest.remove(manifest.digest()).unwrap_or_default(),
            "timeUploadedMs": "1700000000000",
            "timeCreatedMs": "1700000000000",
            "imageSizeBytes": "100000000",
        });
        manifests.insert(manifest.digest().to_owned(), entry);
    }

    let tags: Vec<&str> = repository.tags().collect();
    Answer::json(StatusCode::OK, &json!({ "child": [], "manifest": manifests, "name": name, "tags": tags }))
}

pub(crate) fn referrers(repository: &Repository, subject: &str) -> Answer {
    let entry = |manifest: &Manifest| {
        let mut entry = manifest.descriptor().to_json();
        if let Some(artifact_type) = manifest.artifact_type() {
            entry["artifactType"] = json!(artifact_type);
        }
        entry
    };
    let entries: Vec<Value> = repository.referrers(subject).into_iter().map(entry).collect();

    let media_type = Form::Oci.index();
    let index = json!({ "schemaVersion": 2, "mediaType": media_type, "manifests": entries });
    Answer::new(StatusCode::OK, media_type, Content::literal(index.to_string()))
}
