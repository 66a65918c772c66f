//! The two promises of the default settings: every answer is the origin's while it answers, and every pulled image is
//! there when it does not.
//!
//! The other promises are judged by what a registry has told the gateways. These are judged by what it has, so they
//! also fail if a gateway does not ask.

use std::fmt;

use crate::plan::Name;
use crate::settings::Seconds;

pub(crate) const PLATFORMS: [&str; 2] = ["amd64", "arm64"];

/// What a client does with a tag.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Action {
    /// Only a HEAD request.
    LookUp,
    /// Gets the tag, and the manifest and all blobs of the platform with this number.
    Pull(usize),
    /// Lists the tags of its repository.
    List,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Outcome {
    /// After a pull, all parts of the platform have arrived too.
    Image(usize),
    Tags(Vec<usize>),
    NotFound,
    Failed(u16),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Health {
    Up,
    /// It has lost its repositories for a moment, and answers 404.
    Empty,
    /// The same, but it answers 401, as Docker Hub would.
    Denying,
    Down,
}

/// An action of a client, with all that is needed to judge it.
#[derive(Debug)]
pub(crate) struct Visit {
    pub began: Seconds,
    pub ended: Seconds,
    pub gateway: usize,
    pub name: Name,
    pub action: Action,
    pub outcome: Outcome,
    pub has_warning: bool,
    /// What the same action gets from the origin when it is up.
    pub at_origin: Outcome,
    pub health: Health,
    /// The images that the tag has pointed to, the newest last.
    pub pushed: Vec<usize>,
    /// How many GET requests for the tag the origin has answered with an image meanwhile. `None` if it offers no other
    /// way to learn the digest.
    pub downloads: Option<usize>,
}

/// A promise about a visit, which is given with the earlier ones, the oldest first.
type Check = fn(&Visit, &[Visit]) -> bool;

/// The name of each promise, its quotation from `docs/reference/cache.md`, and its check.
pub(crate) const PROMISES: [(&str, &str, Check); 4] = [
    (
        "the origin's answer",
        "A pull of a tag gets what the upstream would give … a pull that starts two seconds after a push gets the new image",
        is_answer_of_origin,
    ),
    (
        "pulled image in an outage",
        "A platform that was pulled under a tag can thus be pulled under that tag in an outage, \
         as the old image or as the new one. … \
         A registry that is about to fail sometimes answers 404 or 401 first, so neither costs the stored image",
        survives_outage,
    ),
    (
        "tag list in an outage",
        "While an upstream is unavailable, a tag list has the tags that are cached … \
         Such a response has a `Warning` header",
        is_listed_in_outage,
    ),
    ("unchanged tag", "The tag is unchanged | The stored image", is_not_downloaded_again),
];

fn is_answer_of_origin(visit: &Visit, _: &[Visit]) -> bool {
    match visit.health {
        Health::Up => visit.outcome == visit.at_origin && !visit.has_warning,
        Health::Empty => visit.outcome == Outcome::NotFound,
        Health::Denying | Health::Down => true,
    }
}

/// The last pull of a platform under the tag while the origin was up.
fn last_pull(name: Name, platform: usize, earlier: &[Visit]) -> Option<&Visit> {
    earlier.iter().rfind(|pull| {
        (pull.name, pull.action) == (name, Action::Pull(platform))
            && pull.health == Health::Up
            && matches!(pull.outcome, Outcome::Image(_))
    })
}

fn survives_outage(visit: &Visit, earlier: &[Visit]) -> bool {
    let pulls: Vec<_> = (0..PLATFORMS.len()).filter_map(|platform| last_pull(visit.name, platform, earlier)).collect();
    let is_promised = match visit.action {
        Action::LookUp => !pulls.is_empty(),
        Action::Pull(_) => pulls.iter().any(|pull| pull.action == visit.action),
        Action::List => false,
    };
    // A token from before the denial still gets 404 for a deleted tag.
    let is_still_deleted = visit.health == Health::Denying && visit.at_origin == Outcome::NotFound;
    if matches!(visit.health, Health::Up | Health::Empty) || is_still_deleted || !is_promised {
        return true;
    }

    // The tag does not go back further than to the last image that the slowest platform has pulled.
    let oldest = pulls.iter().map(|pull| pull.pushed.len() - 1).min().unwrap_or(0);
    matches!(visit.outcome, Outcome::Image(image) if visit.pushed[oldest..].contains(&image))
}

fn is_listed_in_outage(visit: &Visit, earlier: &[Visit]) -> bool {
    if visit.health != Health::Down || visit.action != Action::List {
        return true;
    }

    let is_pull = |pull: &&Visit| {
        pull.name.0 == visit.name.0 && matches!((pull.action, &pull.outcome), (Action::Pull(_), Outcome::Image(_)))
    };
    let mut pulled = earlier.iter().filter(is_pull).map(|pull| pull.name.1);
    match &visit.outcome {
        Outcome::Tags(tags) => visit.has_warning && pulled.all(|tag| tags.contains(&tag)),
        _ => pulled.next().is_none(),
    }
}

fn is_not_downloaded_again(visit: &Visit, earlier: &[Visit]) -> bool {
    let previous = earlier.iter().rfind(|other| other.name == visit.name && other.action != Action::List);
    let is_unchanged =
        previous.is_some_and(|previous| previous.health == Health::Up && previous.outcome == visit.outcome);
    visit.action == Action::List || !is_unchanged || visit.downloads.is_none_or(|downloads| downloads == 0)
}

impl fmt::Display for Visit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { began, ended, gateway, name: (repository, tag), action, outcome, at_origin, health, .. } = self;
        write!(f, "{began:.3}..{ended:.3} gateway {gateway}: {action:?} {repository}:v{tag}: {outcome:?}")?;
        write!(f, "; the origin is {health:?}, and has {at_origin:?}")
    }
}
