//! HTTP clients for a bucket. They are rebuilt when the file with its certificate authorities changes.

use async_trait::async_trait;
use bytes::Bytes;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use parking_lot::Mutex;

use super::http::builder;
use crate::local_files::ca_file::CaFile;

fn build_client(pem: Option<&[u8]>, options: &ClientOptions) -> object_store::Result<HttpClient> {
    let failed = |source| object_store::Error::Generic { store: "HTTP", source };
    let builder = builder(pem, options).map_err(|error| failed(error.into()))?;
    Ok(HttpClient::new(builder.build().map_err(|error| failed(error.into()))?))
}

/// Creates the HTTP clients of a bucket.
#[derive(Debug)]
pub(super) struct Connector(pub(super) Option<CaFile>);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let Some(file) = self.0.clone() else { return build_client(None, options) };
        let pem = file.pem();
        let client = build_client(Some(&pem), options)?;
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
        let (loaded_pem, client) = &mut *current;

        // The client is rebuilt if the CA file has changed. Comparing pointers is cheaper than comparing hundreds of
        // certificates. It is reliable because `current` keeps the old buffer alive, so a new buffer has another
        // address.
        if loaded_pem.as_ptr() != pem.as_ptr() {
            *client = build_client(Some(&pem), &self.options)?;
            *loaded_pem = pem;
        }
        Ok(client.clone())
    }
}

#[async_trait]
impl HttpService for ReloadingClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let client = self.client().map_err(|error| HttpError::new(HttpErrorKind::Connect, error))?;
        client.execute(request).await
    }
}
