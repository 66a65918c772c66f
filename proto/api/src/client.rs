//! The typed client of the management API.
//!
//! It builds the URL and the body of a request from its endpoint, follows pages and decodes responses. A [`Transport`]
//! delivers the request: over HTTP for the command line and the Terraform provider, within the process for the web
//! interface.

use std::marker::PhantomData;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use http_body::Body;
use http_body_util::BodyExt as _;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
pub use roadstead_proto::limits::PER_PAGE_MAX;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::endpoints::{Arguments, Lines, Operation, Request};
use crate::error::{ERROR_CODES, ErrorBody};

/// Limit for a response body, or for one line of it, in bytes. Only a full configuration comes close.
const BODY_MAX: usize = 128 * 1024 * 1024;
/// The characters that are percent-encoded in a path or query: all but the unreserved ones of RFC 3986. For example,
/// the group `a/b` becomes `a%2Fb`.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Delivers requests to a server, and adds the caller's credentials.
pub trait Transport {
    type Body: Body<Data = Bytes> + Unpin;
    type Error: From<ResponseError> + From<<Self::Body as Body>::Error>;

    /// Returns the response whatever its status is. The URI of the request has only a path and a query.
    fn send(
        &self,
        request: http::Request<Bytes>,
    ) -> impl Future<Output = Result<Response<Self::Body>, Self::Error>> + Send;
}

/// Why a request to the management API produced no usable response.
#[derive(Debug)]
pub enum ResponseError {
    /// Roadstead has refused the request, or has failed to process it.
    Api(Box<ErrorBody>),
    /// The status is not a success, and the body has no known error code. The response may come from a proxy. The body
    /// is empty if it could not be read.
    Status { status: StatusCode, body: Vec<u8> },
    /// The response does not have the form of this API. The text completes the sentence "the server answers …".
    Unexpected(String),
    /// The request was not sent, because its URL would be too long.
    UrlTooLong,
}

#[derive(Debug, Clone)]
pub struct Client<T> {
    pub transport: T,
}

/// Entries of a list, and the headers of the last page that was read.
#[derive(Debug)]
pub struct Page<R> {
    pub entries: Vec<R>,
    pub headers: HeaderMap,
}

impl<R> Page<R> {
    /// The number of the next page. `None` on the last page.
    pub fn next(&self) -> Option<usize> {
        self.numeric_header("x-next-page")
    }

    /// The number of entries of the whole list, if the server knows it.
    pub fn total(&self) -> Option<usize> {
        self.numeric_header("x-total")
    }

    fn numeric_header(&self, header: &str) -> Option<usize> {
        self.headers.get(header)?.to_str().ok()?.parse().ok()
    }
}

impl<T: Transport> Client<T> {
    pub async fn call<R: DeserializeOwned>(&self, request: Request<R>) -> Result<R, T::Error> {
        let (response, _) = self.send_and_decode(request).await?;
        Ok(response)
    }

    /// Reads the one page of a list that the request selects.
    pub async fn page<R: DeserializeOwned>(&self, request: Request<Vec<R>>) -> Result<Page<R>, T::Error> {
        let (entries, headers) = self.send_and_decode(request).await?;
        Ok(Page { entries, headers })
    }

    /// Reads the first `most` entries of a list, page by page if it has pages.
    pub async fn list<R: DeserializeOwned>(&self, request: Request<Vec<R>>, most: usize) -> Result<Page<R>, T::Error> {
        let mut entries = Vec::new();
        let mut number = 1;
        loop {
            let mut page_request = request.clone();
            if page_request.operation.paginated {
                page_request = page_request.page(number, PER_PAGE_MAX);
            }
            let page = self.page(page_request).await?;

            // The next page is followed only if its number is higher, so that a faulty server cannot cause an endless
            // loop.
            let next = page.next().filter(|next| *next > number);
            entries.extend(page.entries);
            match next {
                Some(next) if entries.len() < most => number = next,
                _ => {
                    entries.truncate(most);
                    return Ok(Page { entries, headers: page.headers });
                }
            }
        }
    }

    /// Calls an endpoint that streams the progress of a long operation as JSON lines. The server continues the
    /// operation only while the lines are read.
    pub async fn lines<R>(&self, request: Request<Lines<R>>) -> Result<LineReader<T, R>, T::Error> {
        let body = self.send(request.read_as()).await?.into_body();
        Ok(LineReader { body, buffer: Vec::new(), line: PhantomData })
    }

    /// Reads a response that may be too long to hold in memory. `consume` gets each part, and returns whether to go on.
    pub async fn stream(&self, request: Request<()>, mut consume: impl FnMut(&[u8]) -> bool) -> Result<(), T::Error> {
        let mut body = self.send(request).await?.into_body();
        let mut part = Vec::new();
        while read_more::<T>(&mut body, &mut part).await? && consume(&part) {
            part.clear();
        }
        Ok(())
    }

    /// Sends a request, and returns the response without reading its body. A status other than 2xx is an error.
    pub async fn send(&self, request: Request<()>) -> Result<Response<T::Body>, T::Error> {
        let request = encode_request(&request.operation, &request.arguments)?;
        let response = self.transport.send(request).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }

        let body = read_body::<T>(response.into_body()).await.unwrap_or_default();
        let error = match serde_json::from_slice::<Box<ErrorBody>>(&body) {
            Ok(error) if error.code.status() == status => ResponseError::Api(error),
            _ => ResponseError::Status { status, body },
        };
        Err(error.into())
    }

    async fn send_and_decode<R: DeserializeOwned>(&self, request: Request<R>) -> Result<(R, HeaderMap), T::Error> {
        let (head, body) = self.send(request.read_as()).await?.into_parts();
        let body = if head.status == StatusCode::NO_CONTENT { b"null".into() } else { read_body::<T>(body).await? };
        let response = serde_json::from_slice(&body).map_err(|error| invalid_json_error(&head.headers, &error))?;
        Ok((response, head.headers))
    }
}

/// Reads a response of [`Lines`].
pub struct LineReader<T: Transport, R> {
    body: T::Body,
    buffer: Vec<u8>,
    line: PhantomData<fn() -> R>,
}

impl<T: Transport, R: DeserializeOwned> LineReader<T, R> {
    /// Reads the next line. `None` after the last one.
    pub async fn next(&mut self) -> Result<Option<R>, T::Error> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line = serde_json::from_slice(self.buffer.drain(..=end).as_slice());
                return Ok(
                    line.map_err(|_| ResponseError::Unexpected("with a line that is not valid JSON".to_owned()))?
                );
            }
            if !read_more::<T>(&mut self.body, &mut self.buffer).await? {
                return Ok(None);
            }
        }
    }
}

async fn read_body<T: Transport>(mut body: T::Body) -> Result<Vec<u8>, T::Error> {
    let mut buffer = Vec::new();
    while read_more::<T>(&mut body, &mut buffer).await? {}
    Ok(buffer)
}

/// Appends the next part of a body. Returns `false` at its end.
async fn read_more<T: Transport>(body: &mut T::Body, buffer: &mut Vec<u8>) -> Result<bool, T::Error> {
    let Some(frame) = body.frame().await else { return Ok(false) };
    buffer.extend_from_slice(&frame?.into_data().unwrap_or_default());
    if buffer.len() > BODY_MAX {
        return Err(ResponseError::Unexpected("with a body that is too long".to_owned()).into());
    }
    Ok(true)
}

fn encode_request(operation: &Operation, arguments: &Arguments) -> Result<http::Request<Bytes>, ResponseError> {
    let escape = |text: &str| utf8_percent_encode(text, ESCAPED).to_string();
    let mut target = operation.path.replace("{*id}", "{id}").replace("{id}", &escape(&arguments.id));
    let mut request = http::Request::new(Bytes::new());

    if matches!(operation.method, Method::GET | Method::DELETE) {
        for (index, (name, value)) in arguments.fields.iter().enumerate() {
            let separator = if index == 0 { '?' } else { '&' };
            let value = match value.as_str() {
                Some(text) => escape(text),
                None => escape(&value.to_string()),
            };
            target += &format!("{separator}{name}={value}");
        }
    } else {
        *request.body_mut() = Value::Object(arguments.fields.iter().cloned().collect()).to_string().into();
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }

    request.headers_mut().insert(ACCEPT, HeaderValue::from_static(operation.media_types[0]));
    request.headers_mut().insert(ERROR_CODES, HeaderValue::from_static("true"));
    *request.method_mut() = operation.method.clone();
    *request.uri_mut() = target.parse().map_err(|_| ResponseError::UrlTooLong)?;
    Ok(request)
}

fn invalid_json_error(headers: &HeaderMap, error: &serde_json::Error) -> ResponseError {
    if error.is_data() {
        return ResponseError::Unexpected(format!("with unexpected JSON: {error}"));
    }

    let media_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("something");
    ResponseError::Unexpected(format!("with {media_type} instead of JSON"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GroupName, RegistryFields, UsageQuery, v1};

    fn sent<R>(request: Request<R>) -> String {
        let request = encode_request(&request.operation, &request.arguments).unwrap();
        format!("{} {} {}", request.method(), request.uri(), String::from_utf8_lossy(request.body()))
    }

    #[test]
    fn an_id_stays_one_segment_of_the_path() {
        let request = v1::DELETE_GROUP.id(GroupName::from("a/ä b?#%"));
        assert_eq!(sent(request), "DELETE /api/v1/groups/a%2F%C3%A4%20b%3F%23%25 ");
    }

    #[test]
    fn a_query_has_the_given_fields_also_if_they_are_empty() {
        let query = UsageQuery { image: Some("a&b".to_owned()), from: Some(String::new()), ..UsageQuery::default() };
        let request = v1::LIST_USAGE.fields(&query).page(2, 50);
        assert_eq!(sent(request), "GET /api/v1/usage?from=&image=a%26b&page=2&per_page=50 ");
    }

    #[test]
    fn a_change_sends_only_the_given_fields() {
        let fields = RegistryFields { name: Some("a".to_owned()), description: None };
        let request = v1::UPDATE_REGISTRY.id(7).fields(&fields.into());
        assert_eq!(sent(request), r#"PATCH /api/v1/registries/7 {"name":"a"}"#);
    }
}
