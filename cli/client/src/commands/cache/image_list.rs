//! Finds the images in arguments, lists, compose files and Kubernetes manifests.

use std::path::Path;

use roadstead_api::WARM_UP_TEXT_MAX;
use roadstead_proto::image::reference::{ImageReference, without_command};
use saphyr_parser::{Event, Parser, ScanError};

/// Programs whose pull commands may be pasted without quotes.
const CLIENTS: [&str; 9] = ["buildah", "crictl", "ctr", "docker", "nerdctl", "oras", "podman", "skopeo", "sudo"];

/// The images of a command line. What cannot be read does not hide the others.
#[derive(Debug, Default)]
pub(crate) struct ImageList {
    /// Valid references, each once.
    pub(crate) images: Vec<String>,
    /// Values of templates and policies, which name no single image.
    pub(crate) placeholders: Vec<String>,
    /// Images and files, each with the reason.
    pub(crate) unreadable: Vec<(String, String)>,
}

/// The arguments, or the images of the command that they are. It has no options, which the parser of arguments has refused.
pub(crate) fn without_pull_command(arguments: &[String]) -> &[String] {
    if !arguments.first().is_some_and(|first| CLIENTS.contains(&first.as_str())) {
        return arguments;
    }
    if let Some(source) = arguments.iter().position(|word| word.starts_with("docker://")) {
        return &arguments[source..=source];
    }
    let pull = arguments.iter().position(|word| word == "pull").filter(|pull| pull + 1 < arguments.len());
    pull.map_or(arguments, |pull| &arguments[pull + 1..])
}

impl ImageList {
    /// Reads the files among the arguments; `-` is standard input.
    pub fn of(arguments: &[String]) -> Self {
        let mut list = Self::default();
        for argument in without_pull_command(arguments) {
            if argument == "-" {
                list.add_file("standard input", std::io::read_to_string(std::io::stdin()));
            } else if is_file(argument) {
                list.add_file(argument, std::fs::read_to_string(argument));
            } else {
                list.add_image(argument);
            }
        }
        list
    }

    fn add_image(&mut self, text: &str) {
        // A command may contain a password.
        let image = without_command(text).to_owned();
        match image.parse::<ImageReference>() {
            Ok(_) if self.images.contains(&image) => {}
            Ok(_) if image.len() > WARM_UP_TEXT_MAX => self.unreadable.push((image, "it is too long".to_owned())),
            Ok(_) => self.images.push(image),
            Err(_) if image.contains('$') => {
                let reason = "its variables are not replaced; pass the output of `docker compose config`";
                self.unreadable.push((image, reason.to_owned()));
            }
            Err(error) => self.unreadable.push((image, format!("this {error}"))),
        }
    }

    fn add_file(&mut self, path: &str, text: std::io::Result<String>) {
        let text = match text {
            Ok(text) => text,
            Err(error) => return self.unreadable.push((path.to_owned(), format!("it cannot be read: {error}"))),
        };
        // Some editors write a byte order mark.
        let text = text.trim_start_matches('\u{feff}');
        let lines =
            || text.lines().map(|line| line.split('#').next().unwrap_or(line).trim()).filter(|line| !line.is_empty());
        let is_yaml = lines().any(|line| {
            line.starts_with("---") || line.ends_with(':') || line.contains(": ") || line.starts_with(['{', '['])
        });
        let unreadable_before = self.unreadable.len();
        let mut values = Vec::new();
        if is_yaml {
            for (number, document) in (1..).zip(documents(text)) {
                if let Err(error) = yaml_images(document, &mut values) {
                    self.unreadable.push((path.to_owned(), format!("its document {number} is no valid YAML: {error}")));
                }
            }
        } else {
            values.extend(lines().map(str::to_owned));
        }
        if values.is_empty() && self.unreadable.len() == unreadable_before {
            self.unreadable.push((path.to_owned(), "it names no image".to_owned()));
        }
        for value in values {
            if is_yaml && is_placeholder(&value) {
                self.placeholders.push(value);
            } else {
                self.add_image(&value);
            }
        }
    }
}

/// Whether an argument is a file or a pipe, not an image. An image name never ends like these files.
fn is_file(argument: &str) -> bool {
    let path = Path::new(argument);
    let has_ending =
        path.extension().is_some_and(|ending| ["txt", "yaml", "yml", "json"].iter().any(|one| ending == *one));
    path.exists() && !path.is_dir() || has_ending
}

/// Whether a value is a parameter of Tekton or Argo, or a pattern of a policy. A variable of compose stands for an image that is needed.
fn is_placeholder(value: &str) -> bool {
    !value.contains("${") && ["$(", "{{", "*", "?", "!", "|"].iter().any(|mark| value.contains(mark))
}

/// Splits a stream of YAML documents, so that an error in one does not hide the later ones.
fn documents(text: &str) -> Vec<&str> {
    let is_marker = |at: &usize| text[at + "\n---".len()..].chars().next().is_none_or(char::is_whitespace);
    let mut bounds = vec![0];
    bounds.extend(text.match_indices("\n---").map(|(at, _)| at).filter(is_marker).map(|at| at + 1));
    bounds.push(text.len());
    bounds.windows(2).map(|bounds| &text[bounds[0]..bounds[1]]).collect()
}

/// Where a parser is within nested lists and mappings.
enum Position {
    Sequence,
    Mapping {
        /// `None` before a key.
        key: Option<String>,
        /// Whether it is the value of a key `image`.
        is_image: bool,
        /// The value of its own key `image`.
        image: Option<String>,
        /// Whether it has a key `build`.
        is_built: bool,
    },
}

/// Compose files and Kubernetes manifests name images by the key `image`, at any depth, and those of volumes by `reference` below it.
/// Images that compose builds are left out. Aliases are not expanded: their images are found where they are defined.
fn yaml_images(text: &str, images: &mut Vec<String>) -> Result<(), ScanError> {
    let mut positions = Vec::new();
    for event in Parser::new_from_str(text) {
        let (event, _) = event?;
        if matches!(event, Event::MappingEnd | Event::SequenceEnd) {
            if let Some(Position::Mapping { image: Some(image), is_built: false, .. }) = positions.pop() {
                images.push(image);
            }
            continue;
        }
        let scalar = match &event {
            Event::Scalar(value, ..) => Some(value.to_string()),
            Event::Alias(_) | Event::MappingStart(..) | Event::SequenceStart(..) => None,
            _ => continue,
        };
        let mut is_value_of_image = false;
        if let Some(Position::Mapping { key, is_image, image, is_built }) = positions.last_mut() {
            match key.take() {
                Some(name) => {
                    is_value_of_image = name == "image";
                    *is_built |= name == "build";
                    if is_value_of_image || name == "reference" && *is_image {
                        *image = scalar.filter(|image| !image.is_empty());
                    }
                }
                None => *key = Some(scalar.unwrap_or_default()),
            }
        }
        match event {
            Event::MappingStart(..) => {
                positions.push(Position::Mapping {
                    key: None,
                    is_image: is_value_of_image,
                    image: None,
                    is_built: false,
                });
            }
            Event::SequenceStart(..) => positions.push(Position::Sequence),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_of(text: &str) -> ImageList {
        let mut list = ImageList::default();
        list.add_file("file", Ok(text.to_owned()));
        list
    }

    #[test]
    fn images_are_found_in_lists_compose_files_and_kubernetes_manifests() {
        let kubernetes = "---\napiVersion: v1\nkind: Pod\nspec:\n  initContainers:\n  - {name: a, image: 'busybox:1'}\n  containers:\n  - name: image\n    image: quay.io/b/c:2\n---\n# empty\n---\nkind: List\nitems: [{image: \"x/y\"}]\n";
        for (text, expected) in [
            ("# release 7\nnginx:1.27\t# web\n\n  quay.io/a/b # note: b\n", &["nginx:1.27", "quay.io/a/b"][..]),
            (
                "services:\n  web:\n    image: nginx\n    type: image\n  db:\n    image: postgres:17\n",
                &["nginx", "postgres:17"],
            ),
            (kubernetes, &["busybox:1", "quay.io/b/c:2", "x/y"]),
            ("a: &a {image: x}\nb: [*a, *a]\n? {image: y}\n: {image: z}\n", &["x", "y", "z"]),
            (
                "volumes:\n- name: v\n  image:\n    reference: a/files:1\n    pullPolicy: Always\n- reference: x\n",
                &["a/files:1"],
            ),
            ("{\"spec\":{\"containers\":[{\"image\":\"a:1\"}]}}", &["a:1"]),
            ("services:\n  web:\n    image: own\n    build: .\n  db:\n    image: postgres:17\n", &["postgres:17"]),
            ("\u{feff}nginx:1.27\n", &["nginx:1.27"]),
        ] {
            let list = list_of(text);
            assert_eq!(list.images, expected, "{text}");
            assert_eq!(list.unreadable, [], "{text}");
        }
    }

    #[test]
    fn what_cannot_be_read_is_reported_beside_the_images() {
        for (text, images, reason) in [
            ("", &[][..], "file: it names no image"),
            ("services:\n  web: {}\n", &[], "file: it names no image"),
            ("image: a\n---\nb: [\n---\nimage: c\n", &["a", "c"], "file: its document 2 is no valid YAML"),
            ("a: {image: 'nginx:${TAG?}'}\nb: {image: c}", &["c"], "nginx:${TAG?}: its variables are not replaced"),
            ("a\nWeb:1\nb\n", &["a", "b"], "Web:1: this is no image reference"),
        ] {
            let list = list_of(text);
            assert_eq!(list.images, images, "{text}");
            let [(name, error)] = &list.unreadable[..] else { panic!("{list:?}") };
            assert!(format!("{name}: {error}").starts_with(reason), "{name}: {error}");
        }
    }

    #[test]
    fn placeholders_of_templates_and_policies_are_skipped() {
        let list =
            list_of("- image: $(params.builder)\n- image: '{{inputs.image}}'\n- image: '!*:latest'\n- image: web:1\n");
        assert_eq!(list.images, ["web:1"]);
        assert_eq!(list.placeholders, ["$(params.builder)", "{{inputs.image}}", "!*:latest"]);
        assert_eq!(list.unreadable, []);
    }

    #[test]
    fn a_pasted_command_is_one_image_and_its_password_is_dropped() {
        let words = ["ctr", "images", "pull", "nginx:1.27"].map(str::to_owned);
        assert_eq!(ImageList::of(&words).images, ["nginx:1.27"]);
        assert_eq!(ImageList::of(&["podman", "pull", "a", "b"].map(str::to_owned)).images, ["a", "b"]);
        assert_eq!(ImageList::of(&["skopeo", "inspect", "docker://a"].map(str::to_owned)).images, ["a"]);
        assert_eq!(list_of("podman pull --creds robot:secret a/b:1\n").images, ["a/b:1"]);
    }
}
