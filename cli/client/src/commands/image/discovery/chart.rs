//! Finds references to Helm charts and other OCI artifacts in the YAML files of Flux, Argo CD, Kustomize and Helmfile,
//! and in `Chart.yaml`.

use super::yaml_tree::Node;

pub(super) const NO_VERSION: &str = "its version is unknown; pass it as oci://HOST/NAME:VERSION";
const ELSEWHERE: &str = "pass the output of `helm template` to include its images, and oci://HOST/NAME:VERSION if the \
                         chart is in a registry";

/// Returns the Helm chart or OCI artifact that a YAML mapping refers to, as an image reference. If the artifact cannot
/// be downloaded from a registry, the `Err` holds its name and the reason.
pub(super) fn artifact(node: &Node) -> Option<Result<String, (String, &'static str)>> {
    let first = |keys: &[&str]| keys.iter().map(|key| node.text_of(key)).find(|text| !text.is_empty());
    let chart = first(&["chart"]);

    // Most tools put the repository URL and the chart name in separate keys, which become `address` and `name`. For a
    // Flux artifact or a complete `oci://` URL, the address already includes the name, and `name` is `None`.
    let (address, name) = match (first(&["repoURL"]), first(&["repository", "repo"])) {
        // Argo CD writes the URL of an OCI chart registry without the `oci://` scheme.
        (Some(url), _) if chart.is_some() && !url.contains("://") => (format!("oci://{url}"), chart),
        (Some(url), _) => {
            (url.to_owned(), chart.filter(|chart| !url.starts_with("oci:") || url.rsplit('/').next() != Some(chart)))
        }
        (_, Some(url)) if url.contains("://") && first(&["version"]).is_some() => {
            (url.to_owned(), chart.or(first(&["name"])))
        }
        _ => (first(&["chart", "url"])?.to_owned(), None),
    };

    let Some(path) = address.strip_prefix("oci://").map(|path| path.trim_end_matches('/')) else {
        // A `chart` key may be just a Kubernetes label. It counts as a reference to a Helm chart only if the mapping
        // also names a source or a version.
        let has_source = name.is_some() || node.get("sourceRef").or(node.get("version")).is_some();
        if !has_source || address.starts_with("file:") {
            return None;
        }

        let name = name.or(chart)?;
        return Some(Err((format!("the chart {name}"), ELSEWHERE)));
    };

    let path = name.map_or_else(|| path.to_owned(), |name| format!("{path}/{name}"));
    let of_flux = |key| node.get("ref").map(|of_flux| of_flux.text_of(key)).filter(|text| !text.is_empty());
    Some(match (of_flux("digest"), of_flux("semver"), of_flux("tag"), first(&["version", "targetRevision"])) {
        (Some(digest), ..) => Ok(format!("{path}@{digest}")),
        (_, None, Some(tag), _) => Ok(format!("{path}:{tag}")),
        // Tags cannot have a `+`, so Helm writes `_`.
        (.., Some(version)) if is_exact(version) => Ok(format!("{path}:{}", version.replace('+', "_"))),
        _ => Err((format!("oci://{path}"), NO_VERSION)),
    })
}

/// Whether a chart version is one exact version. Helm reads `1.2` and `1.2.x` as ranges.
fn is_exact(version: &str) -> bool {
    let numbers = version.trim_start_matches('v').split(['-', '+']).next().unwrap_or_default().split('.');
    numbers.map(|number| number.parse::<u64>().is_ok()).eq([true; 3]) && !version.contains(' ')
}
