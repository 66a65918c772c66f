//! All manifests and blobs of a run, by number.

use std::collections::BTreeMap;

use bytes::Bytes;
use roadstead_synthetic::image::{Form, Image, Manifest};
use roadstead_synthetic::index::Index;

#[derive(Debug)]
pub(crate) struct Object {
    pub digest: String,
    pub bytes: Bytes,
    /// `None` for a blob.
    pub manifest: Option<Manifest>,
    pub children: Vec<usize>,
}

#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub objects: Vec<Object>,
    images: BTreeMap<usize, Image>,
}

impl Catalog {
    pub fn find(&self, digest: &str) -> Option<usize> {
        self.objects.iter().position(|object| object.digest == digest)
    }

    /// A new image. All have the same first layer, and each has a second one of this size.
    pub fn image(&mut self, size: u64) -> usize {
        let base = Image::builder(0).layers(&[16]).build();
        let seed = self.objects.len() as u64 + 1;
        let form = if self.images.len().is_multiple_of(3) { Form::Docker } else { Form::Oci };
        self.add_image(Image::builder(seed).base(&base).layers(&[size]).form(form).build())
    }

    /// A new image for an architecture.
    pub fn image_for(&mut self, architecture: &str) -> usize {
        let seed = self.objects.len() as u64 + 1;
        self.add_image(Image::builder(seed).layers(&[16, 32]).platform("linux", architecture).build())
    }

    /// A signature that depends only on the seed and the subject.
    pub fn signature(&mut self, seed: u64, subject: &Manifest) -> usize {
        self.add_image(Image::artifact(seed, "application/vnd.example.signature", subject, 16))
    }

    pub fn index(&mut self, images: Vec<usize>) -> usize {
        let index = self.index_of(&images);
        self.add_manifest(index.manifest(), images)
    }

    pub fn index_of(&self, images: &[usize]) -> Index {
        Index::new(Form::Oci, images.iter().map(|image| self.images[image].clone()).collect())
    }

    fn add_image(&mut self, image: Image) -> usize {
        let blobs =
            image.blobs().map(|blob| self.add(blob.digest(), blob.content().bytes(), None, Vec::new())).collect();
        let number = self.add_manifest(image.manifest(), blobs);
        self.images.insert(number, image);
        number
    }

    fn add_manifest(&mut self, manifest: &Manifest, children: Vec<usize>) -> usize {
        self.add(manifest.digest(), manifest.bytes().clone(), Some(manifest.clone()), children)
    }

    fn add(&mut self, digest: &str, bytes: Bytes, manifest: Option<Manifest>, children: Vec<usize>) -> usize {
        self.find(digest).unwrap_or_else(|| {
            self.objects.push(Object { digest: digest.to_owned(), bytes, manifest, children });
            self.objects.len() - 1
        })
    }
}
