//! What is recorded in a run: changes, statements of registries, and answers of gateways.

use std::fmt;
use std::ops::Range;

use http::Method;

use crate::catalog::Catalog;
use crate::names::NamedPull;
use crate::origin::Visit;
use crate::plan::{Change, Product};
use crate::rules::RuledPull;
use crate::settings::{Repository, Seconds, Settings};

/// What a request names within a repository. Content is named by its number in the catalog.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Target {
    Tag(usize),
    Manifest(usize),
    Blob(usize),
    Tags,
    Referrers(usize),
}

impl Target {
    /// The number of a manifest or blob that is requested by its digest.
    pub fn object(self) -> Option<usize> {
        match self {
            Self::Manifest(object) | Self::Blob(object) => Some(object),
            Self::Tag(_) | Self::Tags | Self::Referrers(_) => None,
        }
    }

    /// The path of a request, after the repository.
    pub fn path(self, catalog: &Catalog) -> String {
        let digest = |object: usize| &catalog.objects[object].digest;
        match self {
            Self::Tag(tag) => format!("manifests/v{tag}"),
            Self::Manifest(object) => format!("manifests/{}", digest(object)),
            Self::Blob(object) => format!("blobs/{}", digest(object)),
            Self::Tags => "tags/list".to_owned(),
            Self::Referrers(object) => format!("referrers/{}", digest(object)),
        }
    }
}

/// What a response of a registry means, by the table in `docs/reference/cache.md#upstream-responses`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Meaning {
    /// The number of the content, or the elements of a list.
    Here(Vec<usize>),
    NotHere,
    /// Not here, and a cached copy is no longer served.
    Forbidden,
    Refused,
    Fault(Fault),
    /// A step of a sign-in, or another response that says nothing about content.
    Nothing,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Fault {
    /// 5xx or no connection.
    Outage,
    Timeout,
    RateLimited(Seconds),
    CredentialsRefused,
    /// A body, or a header that describes it, is wrong.
    Damage,
    Other,
}

/// A response of a registry to a gateway.
#[derive(Debug)]
pub(crate) struct Statement {
    /// When the request arrived.
    pub at: Seconds,
    /// How long the registry then stayed silent.
    pub delay: Seconds,
    pub upstream: usize,
    pub registry: usize,
    pub method: Method,
    /// `None` for `/v2/`, and for a token without a repository.
    pub repository: Option<Repository>,
    /// `None` also for a token.
    pub target: Option<Target>,
    pub meaning: Meaning,
    /// The requested bytes of a blob that the body has.
    pub bytes: Range<u64>,
}

impl Statement {
    /// When the response was sent, or the connection was closed.
    pub fn ended(&self) -> Seconds {
        self.at + self.delay
    }

    pub fn fault(&self) -> Option<Fault> {
        match self.meaning {
            Meaning::Fault(fault) => Some(fault),
            _ => None,
        }
    }

    /// Whether the request was for a manifest or blob by its digest.
    pub fn is_for_part(&self) -> bool {
        self.target.and_then(Target::object).is_some()
    }

    /// Whether the request was for the target, or was a sign-in that a request for the target may need.
    pub fn concerns(&self, repository: Repository, target: Target) -> bool {
        self.repository.is_none_or(|own| own == repository) && self.target.is_none_or(|own| own == target)
    }
}

/// A request of a client.
#[derive(Debug, Clone)]
pub(crate) struct Question {
    pub gateway: usize,
    pub virtual_registry: usize,
    pub method: Method,
    pub repository: Repository,
    pub target: Target,
    pub range: Option<Range<usize>>,
    pub has_token: bool,
    /// The manifest that the client has just received, and that names the target.
    pub parent: Option<usize>,
}

/// A response of a gateway to a client.
#[derive(Debug)]
pub(crate) struct Answer {
    pub began: Seconds,
    pub ended: Seconds,
    pub question: Question,
    /// 0 without a complete response.
    pub status: u16,
    /// The number of the content, or the elements of a list. `None` for an error, and for bytes or headers that belong
    /// to no content.
    pub content: Option<Vec<usize>>,
    /// Whether it has a wrong byte or size of a blob, but nothing that waits for the digest check.
    pub is_damaged: bool,
    pub cache_status: String,
    pub age: Option<Seconds>,
    pub retry_after: Option<Seconds>,
    pub error: String,
}

/// A change that was made, and the settings after it.
#[derive(Debug)]
pub(crate) struct Step {
    pub began: Seconds,
    pub ended: Seconds,
    pub upstream: usize,
    pub change: Change,
    pub settings: Settings,
}

/// Everything that happened in a run. Its text has one line for each event, in order.
#[derive(Debug, Default)]
pub struct History {
    pub(crate) prefetches: bool,
    pub(crate) products: Vec<Product>,
    pub(crate) steps: Vec<Step>,
    pub(crate) statements: Vec<Statement>,
    pub(crate) answers: Vec<Answer>,
    pub(crate) named_pulls: Vec<NamedPull>,
    pub(crate) ruled_pulls: Vec<RuledPull>,
    pub(crate) visits: Vec<Visit>,
}

impl History {
    /// The number of answers to clients.
    pub fn answers(&self) -> usize {
        self.answers.len() + self.visits.len()
    }
}

impl fmt::Display for Statement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, delay, upstream, registry, method, meaning, bytes, .. } = self;
        let target = self.target.map_or("sign-in".to_owned(), |target| format!("{target:?}"));
        let repository = self.repository.unwrap_or("-");
        write!(f, "{at:.3} upstream {upstream} at r{registry}: {method} {repository} {target}: {meaning:?}")?;
        if *delay > 0.0 {
            write!(f, " after {delay} s")?;
        }
        if bytes.is_empty() { Ok(()) } else { write!(f, ", bytes {bytes:?}") }
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { began, ended, status, cache_status, error, .. } = self;
        let Question { gateway, virtual_registry, method, repository, target, .. } = &self.question;
        write!(
            f,
            "{began:.3}..{ended:.3} gateway {gateway}: {method} {virtual_registry}/{repository} {target:?}: {status} "
        )?;
        match &self.content {
            Some(content) => write!(f, "{content:?} {cache_status}, age {:?}", self.age),
            None => write!(f, "{error}, retry after {:?}", self.retry_after),
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(Step { settings, .. }) = self.steps.first() {
            writeln!(f, "orders {:?}", settings.orders)?;
            for (upstream, product) in settings.upstreams.iter().zip(&self.products) {
                writeln!(f, "{upstream:?} {product:?}")?;
            }
        }
        let steps = self.steps.iter().map(|Step { began, ended, upstream, change, .. }| {
            (*began, format!("{began:.3}..{ended:.3} change of upstream {upstream}: {change:?}"))
        });
        let statements = self.statements.iter().map(|statement| (statement.at, statement.to_string()));
        let answers = self.answers.iter().map(|answer| (answer.ended, answer.to_string()));
        let ruled = self.ruled_pulls.iter().map(|pull| (pull.ended, pull.to_string()));
        let visits = self.visits.iter().map(|visit| (visit.ended, visit.to_string()));
        let mut lines: Vec<_> = steps.chain(statements).chain(answers).chain(ruled).chain(visits).collect();
        lines.sort_by(|a, b| a.0.total_cmp(&b.0));
        lines.iter().try_for_each(|(_, line)| writeln!(f, "{line}"))
    }
}
