//! Computes the steps that make the server's configuration match the file of `roadstead apply`.
//!
//! Additions come before removals, because deleting a registry also deletes its unshared upstreams. To move an upstream
//! to another registry, the plan must therefore add it there first.
//!
//! Any step can fail, and the steps before it stay in force. So the plan restricts first and loosens last: see
//! [`order`].

use std::collections::{HashMap, HashSet};

use anyhow::{Result, anyhow, bail};
use roadstead_api::{AuthMethod, FullRegistryFields, FullUpstream, RegistryFields};
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::text::abbreviated;

use super::diff::{ObjectDiff, settings};
use super::file::{self, DesiredState, Password, UpstreamName};
use super::prune::{prune, unlink};
use super::rules::RuleSteps;
use super::server_state::ServerState;
use super::steps::{Action, ObjectRef, Permission, Plan, Step};
use super::{order, rules, schedules, sign_in, webhooks};
use crate::error::ClientError;
use crate::find::Named as _;

pub fn plan(desired: &DesiredState, actual: &ServerState, permission: Permission) -> Result<Plan> {
    let names = desired.upstreams.iter().map(|upstream| (actual.normalized(&upstream.group), upstream.name.clone()));
    let planner = Planner { desired, actual, permission, declared_upstreams: names.zip(0..).collect() };
    planner.check_groups()?;
    planner.check_names()?;

    let updates = planner.upstream_update_steps()?;
    let (loosening, restricting): (Vec<_>, Vec<_>) =
        updates.into_iter().partition(|step| order::may_loosen(step, actual));

    let mut sign_ins = sign_in::steps(desired, actual, permission.prune)?;
    let mut middle: Vec<Step> = desired.rules.iter().filter_map(|group| rules::teams_step(group, actual)).collect();
    // A job that runs `apply` may end its own access, so its changes to sign-in rules have to come last.
    if !actual.is_read_by_job {
        middle.append(&mut sign_ins);
    }
    middle.extend(planner.upstream_steps()?);
    if permission.prune {
        middle.extend(prune(desired, actual));
    }
    middle.extend(loosening);

    let mut steps = planner.group_steps();
    steps.extend(planner.registry_steps());
    steps.extend(restricting);

    // Rules come after the registries that they name.
    let mut last_rules = Vec::new();
    for group in &desired.rules {
        let RuleSteps { first, last } = rules::steps(group, actual, permission.prune, &middle);
        steps.extend(first);
        last_rules.extend(last);
    }
    steps.extend(order::with_prerequisites_first(middle, desired, actual));
    steps.extend(last_rules);

    let unlinked = removed_links(&steps);
    for registry in &desired.registries {
        steps.extend(planner.open_registry(registry, &unlinked)?);
    }
    steps.extend(schedules::steps(desired, actual));
    steps.extend(webhooks::steps(desired, actual, permission)?);
    steps.extend(sign_ins);
    Ok(Plan(steps))
}

fn removed_links(steps: &[Step]) -> HashSet<u64> {
    let removed = |step: &Step| match step.action {
        Action::Unlink { link } => Some(link),
        _ => None,
    };
    steps.iter().filter_map(removed).collect()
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
                 of the file, because it defaults to `default`",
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
        let mut later = Vec::new();
        for index in 0..self.desired.registries.len() {
            steps.extend(self.upstream_list_steps(index, &mut created, &mut later)?);
        }

        for (index, upstream) in self.desired.upstreams.iter().enumerate() {
            if self.current_upstream(&upstream.group, &upstream.name)?.is_none() && !created.contains(&index) {
                let object = self.actual.object("upstream", &upstream.group, &upstream.name);
                let place = if self.actual.is_only_group { "" } else { " in its group" };
                let lines =
                    vec![self.new_upstream_line(index)?, format!("+ {object}: not used by any registry{place}")];
                steps.push(Step { action: Action::CreateUnlinkedUpstream { index }, lines });
            }
        }
        steps.extend(later);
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

    /// Creates missing registries and updates existing ones, but opens none of those yet.
    fn registry_steps(&self) -> Vec<Step> {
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

            let mut difference = ObjectDiff::new(object);
            let FullRegistryFields { anonymous_pull, prefix, official_images, .. } = &desired.settings.access;
            let description = current.common.description.clone().unwrap_or_default();
            let description =
                difference.field("description", &description, desired.settings.common.description.as_ref());
            let fields = RegistryFields { name: None, description };
            let closed = anonymous_pull.filter(|is_open| !is_open);
            let further = FullRegistryFields {
                anonymous_pull: difference.field("anonymous_pull", &current.anonymous_pull, closed.as_ref()),
                prefix: difference.field("prefix", &current.prefix.clone().unwrap_or_default(), prefix.as_ref()),
                official_images: difference.field(
                    "official_images",
                    &current.official_images,
                    official_images.filter(|is_on| !is_on).as_ref(),
                ),
                open_shared_upstreams: None,
            };

            let action = Action::UpdateRegistry { id: current.id(), fields, further };
            steps.extend(difference.step(action));
        }
        steps
    }

    /// Opens an existing registry to anonymous pulls and to Docker's official images, after the earlier steps have given
    /// it its final upstreams.
    fn open_registry(&self, desired: &file::Registry, unlinked: &HashSet<u64>) -> Result<Option<Step>> {
        let Some(current) = self.actual.current_registry(&desired.group, &desired.name) else { return Ok(None) };
        let mut difference = ObjectDiff::new(self.actual.object("registry", &desired.group, &desired.name));
        let mut opened = |name, before: bool, wanted: Option<bool>| {
            difference.field(name, &before, wanted.filter(|is_on| *is_on).as_ref())
        };

        let access = &desired.settings.access;
        let further = FullRegistryFields {
            anonymous_pull: opened("anonymous_pull", current.anonymous_pull, access.anonymous_pull),
            official_images: opened("official_images", current.official_images, access.official_images),
            open_shared_upstreams: self.permission.open_shared_upstreams.then_some(true),
            prefix: None,
        };

        for link in current.registry_upstreams.iter().filter(|_| further.anonymous_pull.is_some()) {
            let stays = !unlinked.contains(&link.id);
            if stays && let Some(line) = self.exposure_warning(desired, ObjectRef::Known(link.upstream_id))? {
                difference.add(&line);
            }
        }

        Ok(difference.step(Action::UpdateRegistry { id: current.id(), fields: RegistryFields::default(), further }))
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

    /// Plans the steps that make a registry's list of upstreams match the list in the file.
    ///
    /// A new upstream is created by the steps for a registry of its own group. If this registry lists a new upstream of
    /// another group, that upstream may therefore not exist yet. The step that adds it is then appended to `later`
    /// instead of being returned. This registry's removals and moves go to `later` too.
    fn upstream_list_steps(
        &self,
        index: usize,
        created: &mut HashSet<usize>,
        later: &mut Vec<Step>,
    ) -> Result<Vec<Step>> {
        let registry = &self.desired.registries[index];
        let Some(names) = &registry.upstreams else { return Ok(Vec::new()) };
        let object = self.actual.object("registry", &registry.group, &registry.name);
        let current = self.actual.current_registry(&registry.group, &registry.name);
        let target = current.map_or(ObjectRef::New(index), |current| ObjectRef::Known(current.id()));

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

        let mut steps = Vec::new();
        let mut unlinks = Vec::new();
        let mut order = Vec::new();
        for link in current.map_or(&[][..], |current| &current.registry_upstreams) {
            let upstream = ObjectRef::Known(link.upstream_id);
            order.push(upstream);
            if desired.iter().all(|(desired, _)| *desired != upstream) {
                unlinks.push(unlink(self.actual, &object, link));
            }
        }

        let is_late =
            |upstream: &ObjectRef| matches!(upstream, ObjectRef::New(_)) && self.foreign(registry, *upstream).is_some();
        let (late, early): (Vec<_>, Vec<_>) = desired.iter().partition(|(upstream, _)| is_late(upstream));
        for (upstream, name) in early.iter().chain(&late) {
            if order.contains(upstream) {
                continue;
            }
            order.push(*upstream);

            let line = format!("+ {object}: upstream {}", shown(name));
            let step = match upstream {
                ObjectRef::New(index) if !is_late(upstream) && !created.contains(index) => {
                    created.insert(*index);
                    self.create_upstream_step(*index, target, line)?
                }
                _ => self.link_step(registry, target, *upstream, line)?,
            };
            if is_late(upstream) { later.push(step) } else { steps.push(step) }
        }

        let moves = if late.is_empty() { &mut steps } else { later };
        // Upstreams are removed once the others are in their final order, and from the end. Until then, every image comes
        // from either its old or its new upstream.
        moves.extend(move_steps(target, &object, order, &desired));
        moves.extend(unlinks.into_iter().rev());
        Ok(steps)
    }

    fn link_step(
        &self,
        registry: &file::Registry,
        target: ObjectRef,
        upstream: ObjectRef,
        line: String,
    ) -> Result<Step> {
        let object = self.actual.object("registry", &registry.group, &registry.name);
        let opened = self.exposure_warning(registry, upstream)?;
        let open_shared_upstreams = opened.is_some();

        let mut lines = vec![line];
        if let Some(warning) = opened {
            lines.push(format!("+ {object}: {warning}"));
        }
        Ok(Step { action: Action::Link { registry: target, upstream, open_shared_upstreams }, lines })
    }

    /// Finds an existing duplicate of `desired` on the server: an upstream with the same group, URL and owned names,
    /// and no credentials. Upstreams that the file declares are not considered.
    fn undeclared_duplicate(&self, desired: &file::Upstream) -> Option<&FullUpstream> {
        let group = self.actual.group(&desired.group)?;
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

    fn create_upstream_step(&self, index: usize, registry: ObjectRef, linked: String) -> Result<Step> {
        let lines = vec![self.new_upstream_line(index)?, linked];
        Ok(Step { action: Action::CreateUpstream { index, registry }, lines })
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

        Ok(format!("+ {object}: {}{account}", shown(&desired.url)))
    }
}

/// Plans the moves that turn the `order` of a registry's upstreams into the `desired` one, apart from the upstreams that
/// will be removed.
fn move_steps(
    registry: ObjectRef,
    object: &str,
    mut order: Vec<ObjectRef>,
    desired: &[(ObjectRef, &str)],
) -> Vec<Step> {
    let wanted = || desired.iter().map(|(upstream, _)| upstream);
    if order.iter().filter(|upstream| wanted().any(|other| other == *upstream)).eq(wanted()) {
        return Vec::new();
    }

    let mut steps = Vec::new();
    for (index, (upstream, name)) in desired.iter().enumerate() {
        if order[index] == *upstream {
            continue;
        }
        order.retain(|other| other != upstream);
        order.insert(index, *upstream);

        let lines = vec![format!("~ {object}: upstream {} is number {}", shown(name), index + 1)];
        steps.push(Step { action: Action::Move { registry, upstream: *upstream, position: index + 1 }, lines });
    }
    steps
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
