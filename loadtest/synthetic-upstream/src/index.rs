//! Builds multi-platform image indexes. Also defines `Bundle`, which holds everything that one push stores in a
//! repository.

use serde_json::{Value, json};

use crate::image::{Blob, Form, Image, Manifest};

/// An image index: several platforms under one name.
#[derive(Clone, Debug)]
pub struct Index {
    manifest: Manifest,
    images: Vec<Image>,
}

impl Index {
    /// An index over the given images.
    pub fn new(form: Form, images: Vec<Image>) -> Self {
        let entries: Vec<Value> = images.iter().map(entry).collect();
        Self::with_entries(form, &entries, images)
    }

    /// An OCI index with an image and its attestation, like Docker's official images.
    pub fn attested(image: Image) -> Self {
        let attestation = Image::attestation(&image);
        let mut link = entry(&attestation);
        link["annotations"] = json!({
            "vnd.docker.reference.type": "attestation-manifest",
            "vnd.docker.reference.digest": image.digest(),
        });
        Self::with_entries(Form::Oci, &[entry(&image), link], vec![image, attestation])
    }

    fn with_entries(form: Form, entries: &[Value], images: Vec<Image>) -> Self {
        let manifest = json!({ "schemaVersion": 2, "mediaType": form.index(), "manifests": entries });
        Self { manifest: Manifest::from_json(form.index(), &manifest), images }
    }

    /// An OCI index with one image per platform (`os`, `architecture`), each with layers of the given sizes.
    pub fn of_platforms(seed: u64, platforms: &[(&str, &str)], layers: &[u64]) -> Self {
        let image = |(index, (os, architecture)): (usize, &(&str, &str))| {
            // Each platform gets its own seed. The shift keeps indexes with adjacent seeds, such as 1 and 2, from
            // sharing an image.
            let seed = (seed << 16) + index as u64;
            Image::builder(seed).layers(layers).platform(os, architecture).build()
        };
        Self::new(Form::Oci, platforms.iter().enumerate().map(image).collect())
    }

    pub fn digest(&self) -> &str {
        self.manifest.digest()
    }

    /// The manifest of the index, which lists the images.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The images, in the order of the index.
    pub fn images(&self) -> &[Image] {
        &self.images
    }
}

/// How an index lists an image.
fn entry(image: &Image) -> Value {
    let (os, architecture) = image.platform();
    let mut entry = image.manifest().descriptor().to_json();
    entry["platform"] = json!({ "os": os, "architecture": architecture });
    entry
}

/// A manifest with everything it refers to.
#[derive(Clone, Debug)]
pub struct Bundle {
    pub(crate) top: Manifest,
    pub(crate) inner: Vec<Manifest>,
    pub(crate) blobs: Vec<Blob>,
}

impl Bundle {
    /// Adds a blob that no manifest names.
    pub fn with_blob(mut self, blob: Blob) -> Self {
        self.blobs.push(blob);
        self
    }
}

impl From<&Image> for Bundle {
    fn from(image: &Image) -> Self {
        Self { top: image.manifest().clone(), inner: Vec::new(), blobs: image.blobs().cloned().collect() }
    }
}

impl From<&Index> for Bundle {
    fn from(index: &Index) -> Self {
        Self {
            top: index.manifest.clone(),
            inner: index.images.iter().map(|image| image.manifest().clone()).collect(),
            blobs: index.images.iter().flat_map(Image::blobs).cloned().collect(),
        }
    }
}

/// Wraps a manifest alone, without the blobs or manifests that it refers to.
impl From<&Manifest> for Bundle {
    fn from(manifest: &Manifest) -> Self {
        Self { top: manifest.clone(), inner: Vec::new(), blobs: Vec::new() }
    }
}
