//! The operator's settings, and which upstreams they allow for a name.

/// A duration, or the time since the start of a run.
pub(crate) type Seconds = f64;
pub(crate) type Repository = &'static str;

/// Every registry may have these repositories, each with content of its own.
pub(crate) const REPOSITORIES: [Repository; 2] = ["team/app", "library/base"];
/// Repositories in the same namespaces, for the clients whose pulls fail beside those that are judged.
pub(crate) const NEIGHBOURS: [Repository; 2] = ["team/legacy", "library/legacy"];
pub(crate) const UPSTREAMS: usize = 3;

#[derive(Debug, Clone)]
pub(crate) struct Upstream {
    pub number: usize,
    /// The registry at its address.
    pub registry: usize,
    /// Infinite for the setting 0.
    pub ttl: Seconds,
    pub stale_if_error: Seconds,
    /// `on_not_found = "stale"`
    pub serves_deleted: bool,
    /// `on_error = "next"`
    pub skips_faults: bool,
    pub denies: Option<Repository>,
    pub owns: Option<Repository>,
}

#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub upstreams: Vec<Upstream>,
    /// The upstreams of two virtual registries.
    pub orders: [Vec<usize>; 2],
}

impl Settings {
    /// The upstreams that may be asked for a repository, in order.
    pub fn candidates(&self, virtual_registry: usize, repository: Repository) -> Vec<&Upstream> {
        let all = || self.orders[virtual_registry].iter().map(|number| &self.upstreams[*number]);
        let owned = all().any(|upstream| upstream.owns == Some(repository)).then_some(repository);
        all().filter(|upstream| upstream.owns == owned && upstream.denies != Some(repository)).collect()
    }
}
