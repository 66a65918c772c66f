//! Finds the image references in a compose file, a Kubernetes manifest, or a pipeline of GitLab CI or GitHub Actions.

use std::cell::OnceCell;
use std::collections::HashSet;
use std::path::Path;

use roadstead_proto::image_reference::{ImageReference, without_command};

use super::mention::{Mention, Variables, expand_with};
use super::yaml_tree::{Node, weight};
use super::{chart, dotenv, has_ending};

pub(super) const OF_CHART: &str = "it belongs to a template; pass the output of `helm template` or `kustomize build`";

/// Maximum number of entries that are searched in one document. An alias repeats those of its anchor.
const SEARCHED_MAX: usize = 10_000_000;

/// The variables for the Compose documents of one file, once they have been read.
pub(super) type ComposeVariables = OnceCell<Result<Variables, String>>;

/// What a node inherits from the mappings around it.
#[derive(Clone, Copy, Default)]
struct Scope<'a> {
    variables: Option<&'a Variables>,
    outer: Option<&'a Scope<'a>>,
    /// The platform that images are pulled for, or empty.
    platform: &'a str,
}

impl<'a> Scope<'a> {
    fn variable(&self, name: &str) -> Option<&'a String> {
        self.variables.and_then(|own| own.get(name)).or_else(|| self.outer?.variable(name))
    }

    fn expand(&self, text: &str) -> String {
        expand_with(text, &|name| self.variable(name))
    }
}

/// The platform that a pod or the image of a GitLab job asks for.
fn platform_of(node: &Node) -> Option<&str> {
    let of_pod = node.get("nodeSelector").map(|labels| labels.text_of("kubernetes.io/arch"));
    let of_job = node.get("docker").map(|options| options.text_of("platform"));
    of_pod.or(of_job).filter(|platform| !platform.is_empty())
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Format {
    Kubernetes,
    Compose,
    GitHub,
    /// A GitLab CI pipeline. Files of no recognised format are searched in this way too.
    #[default]
    GitLab,
}

#[derive(Default)]
struct Search {
    format: Format,
    /// Whether the format of the file was not recognised. An `image` key may then be something other than a container
    /// image.
    is_unknown: bool,
    /// The YAML nodes that were already searched, each with the key under which it was found. Through aliases, one node
    /// can appear many times in a file. This set avoids searching it again under the same key.
    seen: HashSet<(*const Node, String)>,
    found: Vec<Mention>,
    /// Image names that contain variables, before expansion.
    templates: Vec<String>,
    /// The names of the variables that are defined by individual CI jobs or by a build matrix.
    set_by_jobs: HashSet<String>,
    /// The number of entries that have been searched.
    searched: usize,
}

fn detect_format(root: &Node) -> Format {
    if !root.text_of("kind").is_empty() {
        Format::Kubernetes
    } else if root.get("jobs").is_some() && root.get("on").is_some() {
        Format::GitHub
    } else if let Some(services) = root.get("services")
        && services.entries.iter().any(|(name, _)| !name.is_empty())
    {
        Format::Compose
    } else {
        Format::GitLab
    }
}

pub(super) fn mentions(root: &Node, path: &Path, of_compose: &ComposeVariables) -> Vec<Mention> {
    let format = detect_format(root);
    let is_unknown = format == Format::GitLab && !path.to_string_lossy().contains("gitlab-ci");
    let mut search = Search { format, is_unknown, ..Search::default() };

    if root.get("include").is_some() {
        search.skip(&format!("`include` of {}", path.display()), "pass the included files too");
    }
    match root.get("services") {
        Some(services) if format == Format::Compose => match of_compose.get_or_init(|| dotenv::variables(path)) {
            Ok(variables) => search.visit_compose_services(services, variables),
            Err(reason) => return vec![Mention::Unreadable(reason.clone())],
        },
        _ => search.visit(root, "", &Scope::default()),
    }
    if search.searched > SEARCHED_MAX {
        search.found.push(Mention::Unreadable(format!("its aliases repeat more than {SEARCHED_MAX} entries")));
    }

    for template in std::mem::take(&mut search.templates) {
        let mut words = template.split(['$', '{', '}', '-', '/', ':', '.']);
        let depends_on_jobs = words.any(|word| search.set_by_jobs.contains(word));
        if depends_on_jobs {
            search.skip(
                &format!("{template} with the variables of other jobs"),
                "`extends`, `default` and matrices are not evaluated",
            );
        }
    }
    search.found
}

fn may_be_image(text: &str) -> bool {
    without_command(text).parse::<ImageReference>().is_ok()
        && !has_ending(Path::new(text), &["gif", "jpeg", "jpg", "png", "svg", "webp"])
}

impl Search {
    fn skip(&mut self, text: &str, reason: &'static str) {
        if !text.is_empty() {
            self.found.push(Mention::Skipped(text.to_owned(), reason));
        }
    }

    /// Counts the entries of a node that is about to be searched. Returns `false` beyond the limit.
    fn may_search(&mut self, node: &Node) -> bool {
        if self.searched > SEARCHED_MAX {
            return false;
        }

        self.searched += node.entries.iter().map(|(key, value)| weight(key).max(weight(&value.text))).sum::<usize>();
        self.searched <= SEARCHED_MAX
    }

    fn image(&mut self, text: &str, scope: &Scope<'_>) {
        let image = scope.expand(text);
        if image != text {
            self.templates.push(text.to_owned());
        }

        // A name with an unresolved variable or a wildcard is skipped, except in a compose file. A compose service
        // cannot run without its image, so there the name is kept and later reported as invalid.
        if self.format != Format::Compose && image.contains(['$', '{', '<', '*', '?', '!', '|']) {
            self.skip(&image, "it is a parameter or a pattern, not an image");
        } else if self.is_unknown && !image.is_empty() && !may_be_image(&image) {
            self.skip(without_command(&image), "it is not the name of a container image");
        } else if !image.is_empty() {
            self.found.push(Mention::Image { name: image, platform: scope.expand(scope.platform) });
        }
    }

    fn visit_compose_services(&mut self, services: &Node, variables: &Variables) {
        let default_platform = variables.get("DOCKER_DEFAULT_PLATFORM").map_or("", String::as_str);

        for (name, service) in &services.entries {
            if !self.may_search(service) {
                return;
            }
            let volumes = service.get("volumes").filter(|volumes| self.may_search(volumes));
            let platform = service.get("platform").map_or(default_platform, |platform| &platform.text);
            let scope = Scope { variables: Some(variables), outer: None, platform };

            let is_built = service.get("build").is_some_and(|build| !build.is_empty());
            let extends_file = service.get("extends").and_then(|base| base.get("file")).is_some();
            if is_built {
                self.skip(&format!("the service {name}"), "it is built from source; pass its Dockerfile");
            } else if let Some(image) = service.get("image") {
                self.image(&image.text, &scope);
            } else if extends_file {
                self.skip(&format!("the service {name}"), "pass the file that it extends too");
            }

            for (_, volume) in volumes.into_iter().flat_map(|volumes| &volumes.entries) {
                if volume.text_of("type") == "image" {
                    self.image(volume.text_of("source"), &scope);
                }
            }
        }
    }

    /// Searches `node` and its descendants for images. `parent` is the key of `node`, or of the list that contains it.
    fn visit(&mut self, node: &Node, parent: &str, outer: &Scope<'_>) {
        if node.entries.is_empty() || !self.seen.insert((node, parent.to_owned())) || !self.may_search(node) {
            return;
        }

        let own = node.get("variables").filter(|own| self.may_search(own));
        let variables: Option<Variables> = own.map(|own| {
            let entries = own.entries.iter();
            entries.map(|(name, value)| (name.clone(), value.get("value").unwrap_or(value).text.clone())).collect()
        });
        let platform = platform_of(node).unwrap_or(outer.platform);
        let scope = &Scope { variables: variables.as_ref(), outer: Some(outer), platform };

        let inherits = !parent.is_empty() && node.get("image").is_none();
        let of_job = if parent == "matrix" {
            Some(node)
        } else if inherits {
            own
        } else {
            None
        };
        let names = of_job.into_iter().flat_map(|own| &own.entries).map(|(name, _)| name.clone());
        self.set_by_jobs.extend(names.filter(|name| !name.is_empty()));

        let artifact = chart::artifact(node);
        match &artifact {
            Some(Ok(artifact)) => {
                self.image(artifact, &Scope { platform: "", ..*scope });
                self.skip(
                    &format!("the content of {artifact}"),
                    "pass the output of `helm template` to include its images",
                );
            }
            Some(Err((text, reason))) => self.skip(text, reason),
            None => {}
        }

        for (key, value) in &node.entries {
            let text = value.text.as_str();
            match (self.format, parent, key.as_str()) {
                (_, "image", "repository") | (_, "images", "name" | "newName") => self.skip(text, OF_CHART),
                // An `image` input of a GitHub action is skipped. It may name the output of this very job, and that
                // image does not exist yet.
                (Format::GitHub, "with", "image") => self.skip(text, "it is the input of an action"),
                (_, _, "image")
                | (_, "image", "name" | "reference")
                | (Format::GitLab, "services", "" | "name")
                | (Format::GitHub, _, "container")
                | (Format::GitHub, "services", _) => self.image(text, scope),
                (_, _, "uses") if let Some(image) = text.strip_prefix("docker://") => self.image(image, scope),
                _ if artifact.is_some() => {}
                _ if text.contains("oci://") => {
                    let words = text.split(|char: char| char.is_whitespace() || "\"'=".contains(char));
                    for url in words.filter(|word| word.len() > "oci://".len() && word.starts_with("oci://")) {
                        self.skip(url, chart::NO_VERSION);
                    }
                }
                (_, "resources" | "bases" | "components", "") | (_, _, "repoURL")
                    if text.contains("://") || text.starts_with("github.com/") =>
                {
                    self.skip(text, "its manifests are not downloaded; pass them too");
                }
                // Kubernetes operators start other containers. The images for those are often named in the operator's
                // arguments, environment variables or config maps.
                _ if matches!(parent, "args" | "command" | "env" | "data" | "images")
                    || key.to_lowercase().contains("image") =>
                {
                    let last = text.rsplit('=').next().unwrap_or(text);
                    if last.contains('/')
                        && !last.contains(' ')
                        && last.parse::<ImageReference>().is_ok_and(|image| image.reference.is_some())
                    {
                        self.skip(
                            last,
                            "it looks like an image in an argument or a setting; pass it explicitly to download it",
                        );
                    }
                }
                _ => {}
            }

            let nearest_key = if key.is_empty() { parent } else { key.as_str() };
            self.visit(value, nearest_key, scope);
        }
    }
}
