//! The last part of a run: with full caches and under changing rules, each image is pulled by each form of its name.

use crate::settings::{REPOSITORIES, Repository, Settings, UPSTREAMS};

/// The host that each upstream stands for.
pub(crate) const HOSTS: [&str; UPSTREAMS] = ["first.example", "docker.io", "third.example"];
const HUB: usize = 1;

#[derive(Debug, Clone, Copy)]
enum Form {
    Plain,
    /// With the host of this upstream.
    Host(usize),
    OneWord,
}

/// One way to write the name of a repository.
#[derive(Debug, Clone)]
pub(crate) struct Spelling {
    pub text: String,
    repository: Repository,
    form: Form,
}

pub(crate) fn spellings() -> Vec<Spelling> {
    let official = |text: &str, form| Spelling { text: text.to_owned(), repository: REPOSITORIES[1], form };
    let mut all = vec![official("base", Form::OneWord), official("docker.io/base", Form::Host(HUB))];
    for repository in REPOSITORIES {
        let with_host = |upstream: usize| Spelling {
            text: format!("{}/{repository}", HOSTS[upstream]),
            repository,
            form: Form::Host(upstream),
        };
        all.extend((0..UPSTREAMS).map(with_host));
        all.push(Spelling { text: repository.to_owned(), repository, form: Form::Plain });
    }
    all
}

/// A pull that has delivered an image.
#[derive(Debug)]
pub(crate) struct NamedPull {
    pub spelling: Spelling,
    pub virtual_registry: usize,
    pub is_of_other_group: bool,
    /// The registry that the image is from.
    pub source: Option<usize>,
    pub settings: Settings,
}

impl NamedPull {
    /// Only the first virtual registry serves official images under one word.
    pub fn is_allowed(&self) -> bool {
        let Self { spelling: Spelling { repository, form, .. }, virtual_registry, ref settings, .. } = *self;
        let Some(source) = settings.upstreams.iter().find(|upstream| Some(upstream.registry) == self.source) else {
            return false;
        };
        let is_candidate =
            settings.candidates(virtual_registry, repository).iter().any(|upstream| upstream.number == source.number);
        match form {
            _ if self.is_of_other_group => false,
            Form::Plain => is_candidate,
            Form::OneWord => is_candidate && source.number == HUB && virtual_registry == 0,
            Form::Host(named) => {
                source.number == named
                    && settings.orders[virtual_registry].contains(&named)
                    && source.denies != Some(repository)
                    && source.owns.is_none_or(|owned| owned == repository)
            }
        }
    }
}
