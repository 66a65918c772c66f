//! The referrers of a manifest (distribution specification, "Listing Referrers").

use http::{HeaderName, HeaderValue};
use roadstead_access::authorization::Permit;
use roadstead_cache::listing::Lister;
use roadstead_cache::resolve::ServeError;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::media_type::OCI_INDEX;

use super::respond::list;
use super::response::PullResponse;

const FILTERS_APPLIED: HeaderName = HeaderName::from_static("oci-filters-applied");

pub(super) async fn respond(
    lister: &Lister,
    permit: &Permit,
    subject: &Digest,
    artifact_type: Option<&str>,
) -> Result<PullResponse, ServeError> {
    let referrers = lister.referrers(permit, subject, artifact_type).await?;

    let mut response = list(referrers.index.into(), OCI_INDEX, referrers.status);
    if artifact_type.is_some() {
        response.headers_mut().insert(FILTERS_APPLIED, HeaderValue::from_static("artifactType"));
    }

    Ok(PullResponse::new(response, referrers.status, None))
}
