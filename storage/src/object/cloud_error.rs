//! Shortens error responses of cloud stores to one line. They contain a page of XML, of which only two fields are
//! useful in a log.

use std::fmt;

use crate::error::Cause;

/// An error response of a cloud store: the request, the status, and the service's error code and message.
#[derive(Debug)]
pub(super) struct CloudErrorResponse {
    text: String,
    code: Option<String>,
}

impl CloudErrorResponse {
    /// Returns `None` if the error contains no such XML.
    pub(super) fn in_error(error: &object_store::Error) -> Option<Self> {
        let text = error.to_string();
        let xml_start = text.find("<?xml").or_else(|| text.find("<Error>"))?;
        let (request, xml) = text.split_at(xml_start);
        let code = field(xml, "Code");
        let message = field(xml, "Message").and_then(|message| Some(message.lines().next()?.to_owned()));
        let mut text = request.trim_end_matches([' ', ':', '\u{feff}']).to_owned();
        for part in [&code, &message].into_iter().flatten() {
            text.push_str(": ");
            text.push_str(part);
        }
        Some(Self { text, code })
    }
}

impl fmt::Display for CloudErrorResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for CloudErrorResponse {}

fn field(xml: &str, name: &str) -> Option<String> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once(&format!("</{name}>"))?;
    Some(text.trim().to_owned())
}

/// Advice for the operator, if the store's error code is well known.
pub(super) fn advice(error: &(dyn std::error::Error + 'static)) -> Option<&'static str> {
    let mut next = Some(error);
    while let Some(error) = next {
        // A shared error appears in the chain as the `Arc` that holds it.
        let error: &(dyn std::error::Error + 'static) = match error.downcast_ref::<Cause>() {
            Some(shared) => &**shared,
            None => error,
        };
        let code = error.downcast_ref::<CloudErrorResponse>().and_then(|response| response.code.as_deref());
        if let Some(advice) = code.and_then(advice_for_code).or_else(|| advice_for_text(&error.to_string())) {
            return Some(advice);
        }
        next = error.source();
    }
    None
}

fn advice_for_code(code: &str) -> Option<&'static str> {
    Some(match code {
        "NoSuchBucket" | "ContainerNotFound" => "there is no such bucket: create it, or correct its name",
        "InvalidAccessKeyId" => "the store does not know this access key id: correct it",
        "SignatureDoesNotMatch" => {
            "the store refuses the signature: the secret key is not that of the access key id, or the region is wrong"
        }
        "AuthenticationFailed" => "the store refuses the signature: the account key is not that of the account",
        "AccessDenied" | "AuthorizationFailure" | "AuthorizationPermissionMismatch" => {
            "the credentials lack a permission: grant those that docs/running/storage.md lists"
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
        Some("the certificate of the store is not signed by a trusted authority: set ca in the settings of the bucket")
    } else if text.contains("error trying to connect")
        || text.contains("dns error")
        || text.contains("Connection refused")
    {
        Some("the object store cannot be reached: correct the endpoint, or start the store")
    } else if text.contains("169.254.169.254") {
        Some("no credentials were found: set them in the configuration, or run on an instance that provides them")
    } else {
        roadstead_https::advice(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(body: &str) -> object_store::Error {
        let source = format!("Error performing PUT http://host/b/x - Server returned 403 Forbidden: {body}").into();
        object_store::Error::PermissionDenied { path: "x".to_owned(), source }
    }

    #[test]
    fn an_xml_response_becomes_one_line() {
        let xml = "<?xml version=\"1.0\"?>\n<Error><Code>SignatureDoesNotMatch</Code><Message>The signature\nis \
                    wrong</Message><StringToSign>AWS4-HMAC-SHA256</StringToSign></Error>";
        let response = CloudErrorResponse::in_error(&error(xml)).unwrap();
        let text = response.to_string();
        assert!(text.ends_with("403 Forbidden: SignatureDoesNotMatch: The signature"), "{text}");
        assert!(!text.contains("AWS4") && !text.contains('\n'), "{text}");
        assert!(advice(&response).unwrap().contains("secret key"));
    }

    #[test]
    fn an_error_without_xml_is_not_converted() {
        assert!(CloudErrorResponse::in_error(&error("Forbidden")).is_none());
        assert_eq!(advice(&error("Forbidden")), None);
    }

    #[test]
    fn advice_is_found_in_the_chain_of_causes() {
        let refused = std::io::Error::other("tcp connect error: Connection refused (os error 111)");
        let error = object_store::Error::Generic { store: "S3", source: Box::new(refused) };
        assert!(advice(&error).unwrap().contains("endpoint"));
    }
}
