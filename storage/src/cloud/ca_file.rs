//! The file with the certificate authorities of an object store, and HTTP clients that are rebuilt when that file
//! changes.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use parking_lot::Mutex;
use roadstead_https::Certificates;

use super::http::builder;

/// A PEM file with certificates to trust in addition to those of the system. Clones share its content.
#[derive(Debug, Clone)]
pub struct CaFile {
    path: PathBuf,
    pem: Arc<Mutex<Bytes>>,
}

impl PartialEq for CaFile {
    fn eq(&self, other: &Self) -> bool {
        self.path == other.path
    }
}

impl Eq for CaFile {}

impl CaFile {
    /// Reads the file. Its content is validated when a bucket is opened.
    pub fn read(path: PathBuf) -> io::Result<Self> {
        Ok(Self { pem: Arc::new(Mutex::new(std::fs::read(&path)?.into())), path })
    }

    /// The PEM content of the file, as it was last loaded.
    pub fn pem(&self) -> Bytes {
        self.pem.lock().clone()
    }

    /// Reads the file again, and returns whether it has changed. Later requests then use new connections. After an error,
    /// the previous content stays in use.
    pub fn reload(&self) -> io::Result<bool> {
        let pem = Bytes::from(std::fs::read(&self.path)?);
        if pem == self.pem() {
            return Ok(false);
        }
        Certificates::from_pem(&pem).map_err(|error| io::Error::other(format!("{}: {error}", self.path.display())))?;
        *self.pem.lock() = pem;
        Ok(true)
    }
}

fn trusting(pem: Option<&[u8]>, options: &ClientOptions) -> object_store::Result<HttpClient> {
    let failed = |source| object_store::Error::Generic { store: "HTTP", source };
    let builder = builder(pem, options).map_err(|error| failed(error.into()))?;
    Ok(HttpClient::new(builder.build().map_err(|error| failed(error.into()))?))
}

/// Creates the HTTP clients of a bucket.
#[derive(Debug)]
pub(super) struct Connector(pub(super) Option<CaFile>);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let Some(file) = self.0.clone() else { return trusting(None, options) };
        let pem = file.pem();
        let client = trusting(Some(&pem), options)?;
        Ok(HttpClient::new(ReloadingClient { file, options: options.clone(), current: Mutex::new((pem, client)) }))
    }
}

#[derive(Debug)]
struct ReloadingClient {
    file: CaFile,
    options: ClientOptions,
    /// The PEM content from which the current HTTP client was built, and that client.
    current: Mutex<(Bytes, HttpClient)>,
}

impl ReloadingClient {
    fn client(&self) -> object_store::Result<HttpClient> {
        let pem = self.file.pem();
        let mut current = self.current.lock();
        // The client is rebuilt if the CA file has changed. Comparing pointers is cheaper than comparing hundreds of
        // certificates. It is reliable because `current` keeps the old buffer alive, so a new buffer has another
        // address.
        if current.0.as_ptr() != pem.as_ptr() {
            *current = (pem.clone(), trusting(Some(&pem), &self.options)?);
        }
        Ok(current.1.clone())
    }
}

#[async_trait]
impl HttpService for ReloadingClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let client = self.client().map_err(|error| HttpError::new(HttpErrorKind::Connect, error))?;
        client.execute(request).await
    }
}
