//! Reads, shows and forgets the [sources](roadstead_proto::cache::source) of a registry's names.

use std::collections::BTreeMap;

use roadstead_api as api;
use roadstead_proto::cache::source::{RepositorySource, SourceKey, SourceQuery, SourcesQuery};
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits::REMOVAL_STEP;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::command::Command;

use crate::services::CommonServices;

/// The most names that a question gives as examples.
const EXAMPLES_MAX: usize = 3;

pub(crate) type Sources = BTreeMap<RepositoryName, RepositorySource>;

pub(crate) async fn read(
    common: &CommonServices,
    registry: RegistryId,
    repository: &RepositoryName,
) -> Result<Option<RepositorySource>, MetaError> {
    common.newest_available(&SourceQuery(SourceKey { registry, repository: repository.clone() })).await
}

pub(crate) async fn read_all(common: &CommonServices, registry: RegistryId) -> Result<Sources, MetaError> {
    let mut sources = Sources::new();
    let mut query = SourcesQuery { registry, after: None };
    loop {
        let page = common.newest_available(&query).await?;
        sources.extend(page.sources.into_iter().map(|named| (named.repository, named.source)));

        query.after = page.next;
        if query.after.is_none() {
            return Ok(sources);
        }
    }
}

/// The commands that forget the sources of these names.
pub(crate) fn forgetting(registry: RegistryId, repositories: &[RepositoryName]) -> Vec<Command> {
    let batches = repositories.chunks(REMOVAL_STEP);
    batches.map(|batch| Command::ForgetSources { registry, repositories: batch.to_vec() }).collect()
}

pub(crate) fn shown(repository: &RepositoryName, source: &RepositorySource) -> api::RepositorySource {
    api::RepositorySource {
        repository: repository.to_string(),
        host: source.current.host.to_string(),
        is_private: source.is_private,
        former_hosts: source.former.iter().map(|former| former.host.to_string()).collect(),
    }
}

/// Words such as "the private names a/b, a/c, a/d and 7 more".
pub(crate) fn private_names(names: &[RepositoryName]) -> String {
    let noun = if names.len() == 1 { "name" } else { "names" };
    let examples: Vec<&str> = names.iter().take(EXAMPLES_MAX).map(RepositoryName::as_str).collect();
    let more = match names.len() - examples.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    format!("the private {noun} {}{more}", examples.join(", "))
}
