//! Since when an upstream has been rejecting its password, or denying access to a repository that it has served. Gateways
//! serve the stored tags for a day from that time.

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{Rejections, RejectionsQuery};
use roadstead_proto::metadata::row::LastUse;

use crate::rows::{Rows, RowsError};
use crate::table::{REJECTIONS, TAGS, UPSTREAMS};
use crate::{ApplyError, Context};

/// Takes the place of the repository in the key of a password's rejection.
const PASSWORD: &str = "";

pub(crate) fn set(
    context: &mut Context<'_>,
    upstream: UpstreamId,
    repository: Option<&RepositoryName>,
    is_rejected: bool,
) -> Result<Outcome, ApplyError> {
    context.upstream(upstream)?;

    let key = (upstream, repository.map_or(PASSWORD, RepositoryName::as_str));
    if !is_rejected {
        REJECTIONS.delete(context.rows, key)?;
    } else if !REJECTIONS.contains(context.rows, key)? {
        REJECTIONS.put(context.rows, key, &LastUse { at: context.counters.now })?;
    }
    Ok(Outcome::Done)
}

pub(crate) fn read(rows: &dyn Rows, query: &RejectionsQuery) -> Result<Rejections, RowsError> {
    let password = REJECTIONS.get(rows, (query.upstream, PASSWORD))?;
    let repository = REJECTIONS.get(rows, (query.upstream, query.repository.as_str()))?;
    Ok(Rejections { password: password.map(|first| first.at), repository: repository.map(|first| first.at) })
}

/// Whether the upstream, or the last tag of the repository, has been removed.
pub(crate) fn is_obsolete(rows: &dyn Rows, (upstream, repository): (UpstreamId, String)) -> Result<bool, RowsError> {
    match repository.parse::<RepositoryName>() {
        Ok(repository) => Ok(TAGS.first(rows, (upstream, &repository), None)?.is_none()),
        Err(_) => Ok(!UPSTREAMS.contains(rows, upstream)?),
    }
}
