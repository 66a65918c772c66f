//! Rewrites an error of `object_store` as one line for operators: the request, the cause, and what to do.

use roadstead_https::plain_error;

use crate::error::{BodyError, Cause, with_causes};

pub(crate) fn plain_cause(error: &object_store::Error) -> Cause {
    let original = with_causes(error);
    // The message may end with the body of an error response. A store sends XML, of which only `Code` and `Message` are
    // useful. A proxy sends HTML, which is left out.
    let (summary, body) = original.split_at(original.find('<').unwrap_or(original.len()));
    let code = xml_element(body, "Code");
    let message = xml_element(body, "Message");

    let (request, cause) = match split_request(summary) {
        Some((request, cause)) => (Some(request), cause),
        None => (None, without_store_name(summary).unwrap_or(summary)),
    };
    let cause = plain_error(cause);
    let cause = cause.trim_end_matches([' ', ':', '\n', '\u{feff}']);

    let parts: Vec<&str> = [request, Some(cause), code, message].into_iter().flatten().collect();
    let mut text = parts.join(": ");

    // The text may contain the advice already, because the circuit breaker quotes an earlier error.
    if let Some(advice) = code.and_then(advice_for_code).or_else(|| advice_for_text(&original))
        && !text.contains(advice)
    {
        text = format!("{text} ({advice})");
    }
    BodyError::from(text).into()
}

/// The cause in `Generic STORE error: CAUSE`.
fn without_store_name(text: &str) -> Option<&str> {
    let (_, cause) = text.strip_prefix("Generic ")?.split_once(" error: ")?;
    Some(cause)
}

/// Splits `Error performing GET URL in 1s, after 3 retries - CAUSE`. The query is left out, because it may contain a token.
fn split_request(text: &str) -> Option<(&str, &str)> {
    let (request, cause) = text.split_once(" - ")?;
    let (_, request) = request.rsplit_once("Error performing ")?;
    let (request, _) = request.split_once(" in ")?;
    Some((request.split('?').next()?, cause))
}

/// The first line of the text in the XML element `name`.
fn xml_element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    let (content, _) = rest.split_once(&format!("</{name}>"))?;
    content.trim().lines().next()
}

fn advice_for_code(code: &str) -> Option<&'static str> {
    Some(match code {
        "NoSuchBucket" | "ContainerNotFound" => "there is no such bucket: create it, or correct its name",
        "InvalidAccessKeyId" => "the store does not know this access key id: correct it",
        "SignatureDoesNotMatch" => {
            "the store refuses the signature: the secret key does not match the access key id, or the region is wrong"
        }
        "AuthenticationFailed" => "the store refuses the signature: the account key does not match the account",
        "AccessDenied" | "AuthorizationFailure" | "AuthorizationPermissionMismatch" => {
            "the credentials lack a permission: grant the permissions listed in docs/running/storage.md"
        }
        "RequestTimeTooSkewed" => "the clocks of this machine and of the store differ by too much: synchronise them",
        "PermanentRedirect" | "AuthorizationHeaderMalformed" => "the bucket is in another region: correct the region",
        _ => return None,
    })
}

fn advice_for_text(text: &str) -> Option<&'static str> {
    if text.contains("incorrectly configured region") {
        advice_for_code("PermanentRedirect")
    } else if text.contains("invalid peer certificate: UnknownIssuer") {
        Some("set `ca` in the bucket's settings")
    } else if let Some(advice) = hop_limit_advice(text) {
        Some(advice)
    } else if text.contains("169.254.169.254") {
        Some("no credentials were found: set them in the configuration, or run on an instance that provides them")
    } else if text.contains("dns error") || text.contains("Connection refused") {
        Some("the object store cannot be reached: correct the endpoint, or start the store")
    } else {
        roadstead_https::advice(text)
    }
}

/// Returns advice for the operator if the error `text` shows a failure to get a session token from the EC2 instance
/// metadata service. The token response has a hop limit, so by default it does not reach a container.
pub fn hop_limit_advice(text: &str) -> Option<&'static str> {
    text.contains("/latest/api/token").then_some(
        "no credentials were found: set them, or run on an instance that has a role; a container there needs a hop limit of 2, \
         which `aws ec2 modify-instance-metadata-options --http-put-response-hop-limit 2` sets",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(response: &str) -> String {
        let request = "Error performing PUT http://host/b/x?token=secret in 1.2ms";
        let source = format!("{request} - Server returned non-2xx status code: {response}").into();
        plain_cause(&object_store::Error::PermissionDenied { path: "x".to_owned(), source }).to_string()
    }

    #[test]
    fn an_xml_response_becomes_one_line_with_advice() {
        let response = "403 Forbidden: <?xml version=\"1.0\"?>\n<Error><Code>InvalidAccessKeyId</Code><Message>No such key\nId: \
                        7</Message><StringToSign>AWS4-HMAC-SHA256</StringToSign></Error>";
        assert_eq!(
            text_of(response),
            "PUT http://host/b/x: 403 Forbidden: InvalidAccessKeyId: No such key (the store does not know this access key id: correct it)"
        );
    }

    #[test]
    fn a_silent_metadata_service_is_explained_by_the_hop_limit() {
        let source = "Error performing PUT http://169.254.169.254/latest/api/token in 5s - timed out".into();
        let text = plain_cause(&object_store::Error::Generic { store: "S3", source }).to_string();
        assert!(text.contains("hop limit of 2"), "{text}");
    }

    #[test]
    fn the_error_page_of_a_proxy_is_left_out() {
        assert_eq!(text_of("502 Bad Gateway: <html>\n<h1>502</h1>"), "PUT http://host/b/x: 502 Bad Gateway");
    }
}
