//! All manifests and blobs of a run, by number.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::content::digest_of;
use crate::form::{Form, Layers};

#[derive(Debug)]
pub(super) struct Object {
    pub media_type: &'static str,
    pub digest: String,
    pub bytes: Bytes,
    pub children: Vec<usize>,
}

#[derive(Debug, Default)]
pub(super) struct Catalog(pub Vec<Object>);

impl Catalog {
    pub fn find(&self, digest: &str) -> Option<usize> {
        self.0.iter().position(|object| object.digest == digest)
    }

    /// An object and everything below it.
    pub fn tree(&self, root: usize) -> Vec<usize> {
        self.0[root].children.iter().flat_map(|child| self.tree(*child)).chain([root]).collect()
    }

    /// A new manifest. All have the same layer, and each has a configuration of its own.
    pub fn manifest(&mut self) -> usize {
        let config = self.add(Form::Oci.config(), &json!({ "number": self.0.len() }), Vec::new());
        let layer = self.add(Form::Oci.layer(Layers::Opaque), &json!("the base layer"), Vec::new());
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": Form::Oci.manifest(),
            "config": self.descriptor(config),
            "layers": [self.descriptor(layer)],
        });
        self.add(Form::Oci.manifest(), &manifest, vec![config, layer])
    }

    pub fn index(&mut self, manifests: Vec<usize>) -> usize {
        let descriptors: Vec<Value> = manifests.iter().map(|manifest| self.descriptor(*manifest)).collect();
        let index = json!({ "schemaVersion": 2, "mediaType": Form::Oci.index(), "manifests": descriptors });
        self.add(Form::Oci.index(), &index, manifests)
    }

    fn descriptor(&self, number: usize) -> Value {
        let object = &self.0[number];
        json!({ "mediaType": object.media_type, "digest": object.digest, "size": object.bytes.len() })
    }

    fn add(&mut self, media_type: &'static str, content: &Value, children: Vec<usize>) -> usize {
        let bytes = Bytes::from(content.to_string());
        let digest = digest_of(&bytes);
        self.find(&digest).unwrap_or_else(|| {
            self.0.push(Object { media_type, digest, bytes, children });
            self.0.len() - 1
        })
    }
}
