//! Teams, to which rules can be narrowed and by which reports group the pulls.

/// The team that an account label belongs to. For a CI job, that is the first segment of its project: `shop` for
/// `job:shop/checkout`. For a Kubernetes service account, it is the namespace. Any other account is its own team.
pub fn team(account: &str) -> &str {
    let Some(project) = account.strip_prefix("job:") else { return account };
    let first_part = match project.strip_prefix("system:serviceaccount:") {
        Some(service_account) => service_account.split_once(':'),
        None => project.split_once('/'),
    };
    first_part.map_or(project, |(team, _)| team)
}
