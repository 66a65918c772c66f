//! The synthetic images of a scenario.

use super::scenario::{ImageFamily, Scenario};
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::Upstream;

/// All synthetic images of a load test scenario, in one version. Each rebuild in the scenario produces a new
/// `ImageSet`.
#[derive(Clone, Debug, Default)]
pub struct ImageSet {
    /// The tag under which all these images are pushed. It is derived from their digests, so the tag of an earlier test
    /// with other images is never reused and cannot be served from a cache.
    pub tag: String,
    /// Each image, with the name of its `[[image]]` entry in the scenario file, and its repository.
    images: Vec<(String, String, Image)>,
    /// The names of the `[[image]]` entries whose images have attestations.
    attested: Vec<String>,
}

impl ImageSet {
    /// All versions of the images: the initial one, and one for each rebuild that the scenario file schedules, in the
    /// file's order. Blocks the thread while it hashes all layers.
    pub fn versions(scenario: &Scenario, seed: u64) -> Vec<Self> {
        let mut versions = vec![Self::default().rebuilt(&scenario.images, seed, None)];
        for event in scenario.events().filter(|event| event.rebuild.is_some()) {
            let last = &versions[versions.len() - 1];
            let mut next =
                last.rebuilt(&scenario.images, seed.wrapping_add(versions.len() as u64), event.rebuild.as_ref());
            if event.keep_tag {
                next.tag.clone_from(&last.tag);
            }
            versions.push(next);
        }
        versions
    }

    /// Returns a copy of the set in which images have new content. `only` restricts this to one `[[image]]` entry of
    /// the scenario file, and to the entries that use it as their base. With `None`, all images change.
    fn rebuilt(&self, families: &[ImageFamily], seed: u64, only: Option<&String>) -> Self {
        let mut images: Vec<(String, String, Image)> = Vec::new();
        let mut changed: Vec<_> = only.into_iter().collect();
        for ImageFamily { name, layers, count, base, .. } in families {
            if only.is_some() && !changed.contains(&name) && base.as_ref().is_none_or(|base| !changed.contains(&base)) {
                images.extend(self.images.iter().filter(|(family, ..)| family == name).cloned());
                continue;
            }

            changed.push(name);
            let sizes: Vec<_> = layers.iter().map(|size| size.0).collect();
            for number in 1..=count.unwrap_or(1) {
                let mut builder =
                    Image::builder(roadstead_synthetic::content::mix(seed).wrapping_add(images.len() as u64))
                        .layers(&sizes);
                if let Some((.., base)) = images.iter().find(|(family, ..)| Some(family) == base.as_ref()) {
                    builder = builder.base(base);
                }
                images.push((name.clone(), format!("loadtest/{name}-{number}"), builder.build()));
            }
        }

        let digests: String = images.iter().map(|(.., image)| image.digest()).collect();
        let attested = families.iter().filter(|family| family.attested).map(|family| family.name.clone()).collect();
        Self { tag: digest_of(digests.as_bytes())["sha256:".len()..][..12].to_owned(), images, attested }
    }

    /// The repository names of the images to pull, the most popular first. `families` selects `[[image]]` entries of
    /// the scenario file by name; if it is empty, all are selected. The list alternates between the entries, so that
    /// each of them has popular images.
    pub fn repositories(&self, families: &[String]) -> Vec<String> {
        let wanted = self.images.chunk_by(|image, next| image.0 == next.0);
        let wanted = wanted.filter(|images| families.is_empty() || families.contains(&images[0].0));

        let mut ranked: Vec<_> = wanted.flat_map(|images| images.iter().enumerate()).collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, (_, repository, _))| repository.clone()).collect()
    }

    /// The digests under this set's tag that `next` no longer has.
    pub fn replaced_by(&self, next: &Self) -> Vec<String> {
        let mut digests = Vec::new();
        for ((family, _, image), (.., successor)) in self.images.iter().zip(&next.images) {
            if image.digest() == successor.digest() {
                continue;
            }

            if self.attested.contains(family) {
                digests.push(Index::attested(image.clone()).digest().to_owned());
            } else {
                digests.push(image.digest().to_owned());
            }
        }
        digests
    }

    pub fn push(&self, upstream: &Upstream) {
        for (family, repository, image) in &self.images {
            if self.attested.contains(family) {
                upstream.push(repository, &self.tag, &Index::attested(image.clone()));
            } else {
                upstream.push(repository, &self.tag, image);
            }
        }
    }
}
