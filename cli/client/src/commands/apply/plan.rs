//! Computes the steps that make the server's configuration match the file of `roadstead apply`.

use std::collections::{HashMap, HashSet};

use anyhow::{Result, anyhow, bail};
use roadstead_api::{AuthMethod, FullRegistry, FullRegistryFields, FullUpstream, RegistryFields, RegistrySpec};
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::text::abbreviated;

use super::diff::{ObjectDiff, settings};
use super::file::{self, DesiredState, Password, UpstreamName};
use super::prune::{prune, removal_line};
use super::server_state::ServerState;
use super::steps::{Action, ObjectRef, Permission, Plan, Step};
use super::{rules, schedules, sign_in, webhooks};
use crate::error::ClientError;
use crate::find::Named as _;

pub fn plan(desired: &DesiredState, actual: &ServerState, permission: Permission) -> Result<Plan> {
    let names = desired.upstreams.iter().map(|upstream| (actual.normalized(&upstream.group), upstream.name.clone()));
    let planner = Planner { desired, actual, permission, declared_upstreams: names.zip(0..).collect() };
    planner.check_groups()?;
    planner.check_names()?;

    let mut steps = planner.group_steps();
    steps.extend(planner.registry_steps()?);
    steps.extend(planner.upstream_update_steps()?);
    for group in &desired.rules {
        steps.extend(rules::rules_step(group, actual, permission.prune));
        steps.extend(rules::teams_step(group, actual));
    }
    steps.extend(sign_in::steps(desired, actual, permission.prune)?);
    steps.extend(planner.upstream_steps()?);
    if permission.prune {
        steps.extend(prune(desired, actual));
    }
    steps.extend(schedules::steps(desired, actual));
    steps.extend(webhooks::steps(desired, actual, permission)?);
    Ok(Plan(steps))
}

struct Planner<'a> {
    desired: &'a DesiredState,
    actual: &'a ServerState,
    permission: Permission,
    /// The index of each upstream in the file, by its group's path and its name.
    declared_upstreams: HashMap<(String, String), usize>,
}

impl Planner<'_> {
    /// Checks that the caller's API token may change every group that the file mentions. Without this check, the server
    /// would report a forbidden group as one that does not exist.
    fn check_groups(&self) -> Result<()> {
        let Some(own) = self.actual.confined_to else { return Ok(()) };

        if let Some(name) = self.desired.all_groups().find(|name| self.actual.group(name) != Some(own)) {
            bail!(
                "the token belongs to group {own} and cannot change group {}; set `group = \"{own}\"` in each table \
                 of the file, because it defaults to `default`, and `path = \"{own}\"` in `[[group]]`",
                shown(name),
                own = shown(&self.actual.path(own))
            );
        }
        Ok(())
    }

    fn check_names(&self) -> Result<()> {
        let registries = self
            .desired
            .registries
            .iter()
            .map(|registry| self.actual.object("registry", &registry.group, &registry.name));
        let upstreams = self
            .desired
            .upstreams
            .iter()
            .map(|upstream| self.actual.object("upstream", &upstream.group, &upstream.name));
        let mut all: Vec<String> = registries.chain(upstreams).collect();
        all.extend(
            self.desired.rules.iter().map(|group| format!("group {}", shown(&self.actual.normalized(&group.path)))),
        );
        for webhook in self.desired.webhooks.iter().flatten() {
            all.push(self.actual.object("webhook", &webhook.group, &webhook.name));
        }
        for provider in self.desired.providers.iter().flatten() {
            all.push(format!("identity provider {}", shown(&provider.settings.name)));
        }

        all.sort_unstable();
        match all.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(pair) => bail!("the file declares {} twice; remove one", pair[0]),
            None => Ok(()),
        }
    }

    fn current_upstream(&self, group: &str, name: &str) -> Result<Option<&FullUpstream>> {
        let Some(number) = self.actual.group(group) else { return Ok(None) };
        let mut found = self.actual.upstreams_named(number, name);
        let first = found.next();
        match (first, found.next()) {
            (Some(first), Some(second)) => {
                let object = self.actual.object("upstream", group, name);
                bail!(ClientError::Ambiguous { object, first: first.id(), second: second.id() })
            }
            _ => Ok(first),
        }
    }

    fn new_upstream(&self, group: &str, name: &str) -> Option<usize> {
        self.declared_upstreams.get(&(self.actual.normalized(group), name.to_owned())).copied()
    }

    /// Creates the new upstreams, and gives each registry its list of upstreams.
    fn upstream_steps(&self) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        let mut created = HashSet::new();
        for index in 0..self.desired.registries.len() {
            steps.extend(self.upstream_list_steps(index, &mut created)?);
        }

        for (index, upstream) in self.desired.upstreams.iter().enumerate() {
            if self.current_upstream(&upstream.group, &upstream.name)?.is_none() && !created.contains(&index) {
                let object = self.actual.object("upstream", &upstream.group, &upstream.name);
                let lines = vec![self.new_upstream_line(index)?, format!("+ {object}: not used by any registry")];
                steps.push(Step { action: Action::CreateUpstream { index }, lines });
            }
        }
        Ok(steps)
    }

    /// Creates the missing groups that have a `[[group]]` table.
    fn group_steps(&self) -> Vec<Step> {
        let missing = self.desired.rules.iter().filter(|group| self.actual.group(&group.path).is_none());
        let step = |group: &file::Group| Step {
            action: Action::CreateGroup { path: group.path.clone() },
            lines: vec![format!("+ group {}", shown(&group.path))],
        };
        missing.map(step).collect()
    }

    /// Creates missing registries and updates existing ones.
    fn registry_steps(&self) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        let mut created_groups: HashSet<&String> = self.desired.rules.iter().map(|group| &group.path).collect();
        for (index, desired) in self.desired.registries.iter().enumerate() {
            let object = self.actual.object("registry", &desired.group, &desired.name);
            let Some(current) = self.actual.current_registry(&desired.group, &desired.name) else {
                let is_new_group = self.actual.group(&desired.group).is_none() && created_groups.insert(&desired.group);

                let mut lines = Vec::new();
                if is_new_group {
                    lines.push(format!("+ group {}", shown(&desired.group)));
                }
                lines.push(format!("+ {object}"));
                steps.push(Step { action: Action::CreateRegistry { index }, lines });
                continue;
            };

            steps.extend(self.registry_update_step(desired, current, object)?);
        }
        Ok(steps)
    }

    fn registry_update_step(
        &self,
        desired: &file::Registry,
        current: &FullRegistry,
        object: String,
    ) -> Result<Option<Step>> {
        let mut difference = ObjectDiff::new(object);
        let description = current.common.description.clone().unwrap_or_default();
        let description = difference.field("description", &description, desired.settings.common.description.as_ref());

        let FullRegistryFields { anonymous_pull, prefix, official_images, auto_upstreams, .. } =
            &desired.settings.access;
        let mut access = FullRegistryFields {
            anonymous_pull: difference.field("anonymous_pull", &current.anonymous_pull, anonymous_pull.as_ref()),
            prefix: difference.field("prefix", &current.prefix.clone().unwrap_or_default(), prefix.as_ref()),
            official_images: difference.field("official_images", &current.official_images, official_images.as_ref()),
            auto_upstreams: difference.field("auto_upstreams", &current.auto_upstreams, auto_upstreams.as_ref()),
            open_shared_upstreams: None,
        };

        if access.anonymous_pull == Some(true) {
            let listed = self.listed_upstreams(desired)?;
            let listed = listed.map(|listed| listed.into_iter().map(|(upstream, _)| upstream).collect::<HashSet<_>>());
            let linked = current.registry_upstreams.iter().map(|link| ObjectRef::Known(link.upstream_id));
            for kept in linked.filter(|upstream| listed.as_ref().is_none_or(|listed| listed.contains(upstream))) {
                if let Some(line) = self.exposure_warning(desired, kept)? {
                    difference.add(&line);
                    access.open_shared_upstreams = Some(true);
                }
            }
        }

        let fields = RegistrySpec { common: RegistryFields { name: None, description }, access };
        Ok(difference.step(Action::UpdateRegistry { id: current.id(), fields }))
    }

    /// The name of an upstream, if it belongs to another group than the registry.
    fn foreign(&self, registry: &file::Registry, upstream: ObjectRef) -> Option<String> {
        let (group, name) = match upstream {
            ObjectRef::Known(id) => {
                let known = self.actual.upstream(id)?;
                (known.group().to_string(), known.name())
            }
            ObjectRef::New(index) => {
                (self.desired.upstreams[index].group.clone(), &*self.desired.upstreams[index].name)
            }
        };
        let is_foreign = self.actual.normalized(&group) != self.actual.normalized(&registry.group);
        is_foreign.then(|| self.actual.object("upstream", &group, name))
    }

    /// Guards against exposing another group's upstream through a registry that allows anonymous pulls. Such an
    /// exposure is an error, unless `--open-shared-upstreams` is set. With that flag, returns a warning line for the
    /// printed plan. Returns `None` if nothing is exposed.
    fn exposure_warning(&self, registry: &file::Registry, upstream: ObjectRef) -> Result<Option<String>> {
        let current = self.actual.current_registry(&registry.group, &registry.name);
        let stored = current.map(|current| current.anonymous_pull);
        let is_open = registry.settings.access.anonymous_pull.or(stored) == Some(true);
        if !is_open {
            return Ok(None);
        }

        let Some(upstream) = self.foreign(registry, upstream) else { return Ok(None) };
        if self.permission.open_shared_upstreams {
            return Ok(Some(format!("clients without a token can pull from {upstream}, using its stored password")));
        }

        let registry = self.actual.object("registry", &registry.group, &registry.name);
        bail!(
            "{registry} allows anonymous pulls and uses {upstream} from another group, so clients without a token \
             could pull all its images; remove one of the two settings, or confirm with --open-shared-upstreams"
        )
    }

    /// Plans the updates of existing upstreams. The creation of a new upstream is planned in
    /// `Self::upstream_list_steps` instead, together with the registry that lists it.
    fn upstream_update_steps(&self) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        for (index, desired) in self.desired.upstreams.iter().enumerate() {
            let Some(current) = self.current_upstream(&desired.group, &desired.name)? else { continue };
            let object = self.actual.object("upstream", &desired.group, &desired.name);
            let mut difference = ObjectDiff::new(object.clone());

            let url = difference.field("url", &current.common.url, Some(&desired.url));
            let credentials_of =
                self.must_send_credentials(current, desired, &object, &mut difference)?.then_some(index);
            let mut fields = Box::new(settings(&desired.settings, current, &mut difference));
            fields.common.connection.url = url;
            steps.extend(difference.step(Action::UpdateUpstream { id: current.id(), fields, credentials_of }));
        }
        Ok(steps)
    }

    /// Returns whether the update of an upstream has to include its user name and password. The server never reveals
    /// the stored password, so it cannot be compared with the one in the file. The stored password is assumed to be
    /// correct, unless the user name, the URL or the host that issues tokens changes.
    fn must_send_credentials(
        &self,
        current: &FullUpstream,
        desired: &file::Upstream,
        object: &str,
        difference: &mut ObjectDiff,
    ) -> Result<bool> {
        let stored = current.common.username.as_ref();
        let moved = current.common.url != desired.url;
        let has_new_host = token_host(desired).is_some_and(|host| current.token_host.as_deref() != Some(host));

        let Some(username) = &desired.username else {
            if has_new_host && !moved && stored.is_some() {
                require_password(desired, object, "its token_host changes")?;
            }
            if moved && stored.is_some() {
                difference.add("the stored credentials are removed with the old url");
            }
            return Ok(false);
        };

        if username.is_empty() {
            if stored.is_some() {
                difference.add("the stored credentials are removed");
            }
            return Ok(stored.is_some());
        }

        let renamed = stored != Some(username);
        let reason = match (renamed, moved) {
            (true, _) => "its user name changes",
            (false, true) => "its url changes",
            (false, false) if has_new_host => "its token_host changes",
            (false, false) if self.permission.rotate_passwords && desired.password != Password::Unnamed => {
                "--rotate-passwords is set"
            }
            (false, false) => return Ok(false),
        };
        require_password(desired, object, reason)?;

        let sent = sent_password(desired);
        if renamed {
            let before = match stored {
                Some(stored) => abbreviated(stored),
                None => "none".to_owned(),
            };
            difference.add(&format!("username {before} -> {}, with its password{sent}", abbreviated(username)));
        } else {
            difference.add(&format!("the password is sent again{sent}"));
        }
        Ok(true)
    }

    /// The upstreams in the list of a registry's table, with their names. `None` if the table has no list.
    fn listed_upstreams<'a>(&self, registry: &'a file::Registry) -> Result<Option<Vec<(ObjectRef, &'a str)>>> {
        let Some(names) = &registry.upstreams else { return Ok(None) };
        let object = self.actual.object("registry", &registry.group, &registry.name);

        let mut desired = Vec::new();
        for UpstreamName { group, name } in names {
            let upstream = match self.current_upstream(group, name)? {
                Some(current) => Some(ObjectRef::Known(current.id())),
                None => self.new_upstream(group, name).map(ObjectRef::New),
            };
            let unknown = || {
                let advice = if self.actual.is_only_group {
                    "add an `[[upstream]]` table for it"
                } else {
                    "write `{ group = \"GROUP\", name = \"NAME\" }` for an upstream of another group"
                };
                anyhow!(
                    "{object} lists upstream `{}`, which is neither in the file nor on the server; {advice}",
                    shown(name)
                )
            };
            desired.push((upstream.ok_or_else(unknown)?, name.as_str()));
        }
        Ok(Some(desired))
    }

    /// Plans the steps that make a registry's list of upstreams match the list in the file. They create the new upstreams
    /// that are not in `created` yet.
    fn upstream_list_steps(&self, index: usize, created: &mut HashSet<usize>) -> Result<Vec<Step>> {
        let registry = &self.desired.registries[index];
        let Some(listed) = self.listed_upstreams(registry)? else { return Ok(Vec::new()) };
        let object = self.actual.object("registry", &registry.group, &registry.name);
        let current = self.actual.current_registry(&registry.group, &registry.name);

        let links = current.map_or(&[][..], |current| &current.registry_upstreams);
        let linked: Vec<ObjectRef> = links.iter().map(|link| ObjectRef::Known(link.upstream_id)).collect();
        let upstreams: Vec<ObjectRef> = listed.iter().map(|(upstream, _)| *upstream).collect();
        if linked == upstreams {
            return Ok(Vec::new());
        }

        let [was_linked, is_listed] = [&linked, &upstreams].map(|all| all.iter().copied().collect::<HashSet<_>>());
        let added: Vec<_> = listed.iter().filter(|(upstream, _)| !was_linked.contains(upstream)).collect();

        let (mut steps, mut lines) = (Vec::new(), Vec::new());
        let mut open_shared_upstreams = false;
        for (upstream, name) in &added {
            let warning = self.exposure_warning(registry, *upstream)?;
            open_shared_upstreams |= warning.is_some();
            let of_link = [format!("upstream {}", shown(name))].into_iter().chain(warning);
            let of_link = of_link.map(|text| format!("+ {object}: {text}"));

            match *upstream {
                ObjectRef::New(index) if created.insert(index) => {
                    let lines = [self.new_upstream_line(index)?].into_iter().chain(of_link).collect();
                    steps.push(Step { action: Action::CreateUpstream { index }, lines });
                }
                _ => lines.extend(of_link),
            }
        }

        let kept = linked.iter().copied().filter(|upstream| is_listed.contains(upstream));
        lines.extend(move_lines(&object, kept.chain(added.iter().map(|(upstream, _)| *upstream)), &listed));
        let removed = links.iter().rev().filter(|link| !is_listed.contains(&ObjectRef::Known(link.upstream_id)));
        lines.extend(removed.map(|link| removal_line(self.actual, &object, link.upstream_id)));

        let registry = current.map_or(ObjectRef::New(index), |current| ObjectRef::Known(current.id()));
        let adds_upstreams = !added.is_empty();
        let action = Action::SetUpstreams { registry, object, upstreams, adds_upstreams, open_shared_upstreams };
        steps.push(Step { action, lines });
        Ok(steps)
    }

    /// Finds an existing duplicate of `desired` on the server: an upstream with the same group, URL and owned names,
    /// and no credentials. Upstreams that the file declares or may prune are not considered.
    fn undeclared_duplicate(&self, desired: &file::Upstream) -> Option<&FullUpstream> {
        let group = self.actual.group(&desired.group).filter(|_| !self.permission.prune)?;
        let role = if self.actual.confined_to.is_some() { Role::Maintainer } else { Role::Admin };
        let fields = desired.all_fields().with_defaults(role);
        let auth = fields.auth.auth.unwrap_or_default();

        self.actual.upstreams_at(group, &desired.url).find(|other| {
            other.common.username.is_none()
                && other.owns == fields.owns.as_deref().unwrap_or_default()
                && [other.auth, auth] == [AuthMethod::default(); 2]
                && self.new_upstream(&desired.group, other.name()).is_none()
        })
    }

    /// Checks that an upstream of the file can be created, and describes it.
    fn new_upstream_line(&self, index: usize) -> Result<String> {
        let desired = &self.desired.upstreams[index];
        let object = self.actual.object("upstream", &desired.group, &desired.name);
        let account = match desired.username.as_ref().filter(|username| !username.is_empty()) {
            Some(username) => {
                require_password(desired, &object, "the upstream is new")?;
                format!(", username {}, with its password{}", abbreviated(username), sent_password(desired))
            }
            None if let Some(other) = self.undeclared_duplicate(desired) => {
                bail!(
                    "{object} duplicates the existing upstream `{}`; use that name, or rename the existing upstream \
                     with `roadstead upstream update {} --name NAME`",
                    shown(other.name()),
                    other.id()
                );
            }
            None => String::new(),
        };

        // An admin who applies the file approves this host.
        let stands_for = desired.all_fields().stands_for.filter(|host| !host.is_empty());
        let stands_for = stands_for.map(|host| format!(", stands for {}", shown(&host))).unwrap_or_default();
        Ok(format!("+ {object}: {}{stands_for}{account}", shown(&desired.url)))
    }
}

/// Describes the moves that turn an `order` of a registry's upstreams into the `desired` one.
fn move_lines(object: &str, order: impl Iterator<Item = ObjectRef>, desired: &[(ObjectRef, &str)]) -> Vec<String> {
    let mut order = order.peekable();
    let mut placed = HashSet::new();
    let mut lines = Vec::new();
    for (position, (upstream, name)) in (1..).zip(desired) {
        while order.next_if(|other| placed.contains(other)).is_some() {}
        if order.peek() != Some(upstream) {
            lines.push(format!("~ {object}: upstream {} is number {position}", shown(name)));
        }
        placed.insert(*upstream);
    }
    lines
}

/// Describes where a password is read from and which hosts will receive it, so that a reviewer of the plan sees both.
fn sent_password(desired: &file::Upstream) -> String {
    let source = desired.password_source.as_deref().unwrap_or_default();
    let also = token_host(desired).map(|host| format!(" and {host}")).unwrap_or_default();
    format!(" from {}, to {}{also}", shown(source), shown(&desired.url))
}

fn token_host(desired: &file::Upstream) -> Option<&str> {
    desired.settings.token_host.as_deref().filter(|host| !host.is_empty())
}

fn require_password(desired: &file::Upstream, object: &str, reason: &'static str) -> Result<()> {
    let advice = match &desired.password {
        Password::Known(_) => return Ok(()),
        Password::Unnamed => "set `password_file` or `password_env`".to_owned(),
        Password::Missing(error) => error.clone(),
    };
    bail!("the password of {object} must be sent, because {reason}; {advice}")
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
