//! The steps of a pull.

use std::collections::HashSet;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use reqwest::{Client, StatusCode};

use super::manifest::{Descriptor, ManifestError, Next, attestation, next};
use super::name::ImageName;
use super::session::{ClientKind, Session, accept};
use super::transfer::Transfer;
use super::{Kind, PullError};

const MAX_NESTED_INDEXES: u32 = 4;

/// How many blobs are downloaded at once. This is the default of docker, and of containerd under Kubernetes.
const PARALLEL_BLOBS: usize = 3;

/// What a tag means for the client's platform.
struct Resolved {
    /// The tag's digest, if the server has named it.
    digest: Option<String>,
    config: Descriptor,
    layers: Vec<Descriptor>,
}

impl Session {
    /// Performs one pull, with the requests that the configured `ClientKind` makes. `names` has the image's name at
    /// each address of the server. Returns the digest that the server has named for the tag, if the client pulls whole
    /// images.
    ///
    /// # Errors
    ///
    /// When a manifest or blob of the image is missing, incomplete or wrong.
    pub async fn pull(&mut self, names: &[ImageName]) -> Result<Option<String>, PullError> {
        match self.options.client {
            ClientKind::Docker | ClientKind::Containerd | ClientKind::Docker29 | ClientKind::Ranges => {
                self.pull_image(names).await
            }
            ClientKind::Manifests => {
                let manifest = self.manifest(names, names[0].reference(), None).await?;
                if self.options.verify {
                    next(&manifest, &self.options.access.platform)?;
                }
                Ok(None)
            }
            ClientKind::Layers => self.next_layer(names).await.map(|()| None),
        }
    }

    async fn pull_image(&self, names: &[ImageName]) -> Result<Option<String>, PullError> {
        if self.options.client == ClientKind::Docker {
            self.send(Kind::Resolve, names, |client, name| client.get(name.root())).await?;
        }

        let Resolved { digest, config, layers } = self.resolve(names).await?;
        let mut seen = HashSet::new();
        let mut transfers = Vec::new();
        for blob in [&config].into_iter().chain(&layers).filter(|blob| seen.insert(&blob.digest)) {
            transfers.push(self.blob(names, blob));
        }
        stream::iter(transfers).buffer_unordered(PARALLEL_BLOBS).try_collect::<()>().await?;
        Ok(digest)
    }

    /// Downloads one layer of the image. Successive calls cycle through its layers. The first call for an image also
    /// fetches the manifest.
    async fn next_layer(&mut self, names: &[ImageName]) -> Result<(), PullError> {
        if !self.layers.contains_key(&names[0]) {
            let Resolved { layers, .. } = self.resolve(names).await?;
            self.layers.insert(names[0].clone(), layers);
        }

        let layers = self.layers.get_mut(&names[0]).filter(|layers| !layers.is_empty()).ok_or(PullError::NoLayers)?;
        layers.rotate_left(1);
        let layer = layers[0].clone();
        self.blob(names, &layer).await
    }

    /// Resolves the tag, and selects the platform.
    async fn resolve(&self, names: &[ImageName]) -> Result<Resolved, PullError> {
        let head = self.send(Kind::Resolve, names, |client, name| {
            client.head(name.manifest(name.reference())).header("accept", accept())
        });
        let head = head.await?;

        // `Docker-Content-Digest` is optional. Without it, the manifest is fetched by its tag, as real clients do.
        let digest = head.headers().get("docker-content-digest").and_then(|value| value.to_str().ok());
        let mut manifest = self.manifest(names, digest.unwrap_or(names[0].reference()), None).await?;

        for _ in 0..=MAX_NESTED_INDEXES {
            match next(&manifest, &self.options.access.platform)? {
                Next::Manifest(entry) => {
                    if self.options.client == ClientKind::Docker29
                        && let Some(attestation) = attestation(&manifest, &entry)?
                    {
                        self.pull_attestation(names, &attestation).await?;
                    }
                    manifest = self.manifest(names, &entry.digest, Some(entry.size)).await?;
                }
                Next::Blobs { config, layers } => {
                    return Ok(Resolved { digest: digest.map(str::to_owned), config, layers });
                }
            }
        }
        Err(ManifestError::TooDeep(MAX_NESTED_INDEXES).into())
    }

    async fn pull_attestation(&self, names: &[ImageName], attestation: &Descriptor) -> Result<(), PullError> {
        let manifest = self.manifest(names, &attestation.digest, Some(attestation.size)).await?;
        if let Next::Blobs { config, layers } = next(&manifest, &self.options.access.platform)? {
            for blob in [&config].into_iter().chain(&layers) {
                self.blob(names, blob).await?;
            }
        }

        let referrers = attestation.digest.replace(':', "-");
        let request =
            |client: &Client, name: &ImageName| client.get(name.manifest(&referrers)).header("accept", accept());
        match self.send(Kind::Resolve, names, request).await {
            Ok(_) | Err(PullError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn manifest(&self, names: &[ImageName], reference: &str, size: Option<u64>) -> Result<Vec<u8>, PullError> {
        Transfer { session: self, kind: Kind::Manifest, names, reference, size }.run().await
    }

    async fn blob(&self, names: &[ImageName], blob: &Descriptor) -> Result<(), PullError> {
        Transfer { session: self, kind: Kind::Blob, names, reference: &blob.digest, size: Some(blob.size) }
            .run()
            .await
            .map(drop)
    }
}
