//! Pages that grow while long work runs. The API answers line by line, and the page is sent in the same way, so it needs no script.

use std::convert::Infallible;

use axum::body::Body;
use axum::response::Response;
use futures::{Stream, StreamExt as _, stream};
use http::HeaderValue;
use roadstead_api::client::LineReader;

use crate::api::InProcess;
use crate::error::{PageError, Result};

/// Where a page grows. Values cannot contain it, because they are escaped.
const MARK: &str = "<!--progress-->";

/// The progress of long work, as the API reports it.
pub type Lines<T> = LineReader<InProcess, T>;

/// Sends the parts in place of the page's [`MARK`], each as soon as it is known.
pub async fn growing(page: Response, parts: impl Stream<Item = String> + Send + 'static) -> Result {
    let (mut head, page) = page.into_parts();
    let page = axum::body::to_bytes(page, usize::MAX).await.map_err(PageError::internal)?;
    let page = String::from_utf8_lossy(&page);
    let (before, after) = page.split_once(MARK).ok_or_else(|| PageError::internal("the page has no place to grow"))?;
    let parts = stream::iter([before.to_owned()]).chain(parts).chain(stream::iter([after.to_owned()]));
    // nginx would hold the parts back.
    head.headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(Response::from_parts(head, Body::from_stream(parts.map(Ok::<_, Infallible>))))
}
