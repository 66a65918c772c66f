//! Decides what the start of an image filter is: the host of an upstream, the address of Roadstead, or another host.

use roadstead_proto::configuration::prefix::BY_NUMBER;
use roadstead_proto::image::filter::{FilterHost, ImageFilter};
use roadstead_proto::image::namespace::{HUB, Namespace};
use roadstead_proto::image::pattern::PatternError;
use roadstead_proto::image_reference::without_registry;

pub(super) struct KnownNames<'a> {
    /// The host of Roadstead's public URL, or else the one in the request.
    pub(super) own_host: &'a str,
    /// Each may include a path, as in `harbor.example/proxy`.
    pub(super) upstream_hosts: Vec<&'a str>,
    /// Whether a text is the prefix of a registry.
    pub(super) is_prefix: &'a dyn Fn(&str) -> bool,
}

impl KnownNames<'_> {
    /// `None` if the text selects all images.
    pub(super) fn filter(&self, text: &str) -> Result<Option<ImageFilter>, PatternError> {
        if text.contains(BY_NUMBER) {
            return self.of_name(without_registry(text));
        }

        let as_written = self.of_name(text)?;
        let has_upstream = matches!(as_written, Some(ImageFilter { host: Some(FilterHost::Upstream(_)), .. }));
        let Some((host, path)) = split_host(text).filter(|_| !has_upstream) else { return Ok(as_written) };

        let below_prefix = path.split_once('/').filter(|(prefix, _)| (self.is_prefix)(prefix)).map(|(_, rest)| rest);
        if host.as_str().eq_ignore_ascii_case(self.own_host) {
            return self.of_name(below_prefix.unwrap_or(path));
        }
        match below_prefix {
            // Clients may know Roadstead by other names. But the prefix may also be a folder at a deleted upstream.
            Some(name) if !host.is_public() => Ok(self.of_name(name)?.map(|filter| filter.or(as_written))),
            _ => Ok(as_written),
        }
    }

    /// The filter for a name that does not include the address of Roadstead.
    fn of_name(&self, text: &str) -> Result<Option<ImageFilter>, PatternError> {
        if text.is_empty() {
            return Ok(None);
        }

        let split = split_host(text);
        let name = match &split {
            Some((host, path)) => format!("{}/{path}", if host.is_docker_hub() { HUB } else { host.as_str() }),
            None => text.to_owned(),
        };
        let hosts = self.upstream_hosts.iter().filter_map(|host| Some((*host, path_below(host, &name)?)));
        if let Some((host, path)) = hosts.max_by_key(|(host, _)| host.len()) {
            return at_host(FilterHost::Upstream(host.to_owned()), path).map(Some);
        }

        if split.is_some()
            && let Some((host, path)) = name.split_once('/')
        {
            return at_host(FilterHost::Other(host.to_owned()), path).map(Some);
        }

        // A word such as `quay.io` or `node.js` may be a host, or a part of a name.
        let as_host = Namespace::host(text).ok().map(|host| at_host(FilterHost::Other(host.to_string()), ""));
        Ok(Some(text.parse::<ImageFilter>()?.or(as_host.transpose()?)))
    }
}

fn split_host(text: &str) -> Option<(Namespace, &str)> {
    let (first, path) = text.split_once('/')?;
    Some((Namespace::host(first).ok()?, path))
}

fn path_below<'a>(host: &str, name: &'a str) -> Option<&'a str> {
    let rest = name.strip_prefix(host)?;
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}

fn at_host(host: FilterHost, path: &str) -> Result<ImageFilter, PatternError> {
    let filter: ImageFilter = if path.is_empty() { "**" } else { path }.parse()?;
    Ok(filter.at_host(Some(host)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HUB_APP: &str = "docker.io/team/app";
    const PROXIED: &str = "harbor.example/proxy/team/app";
    const DELETED: &str = "deleted.example/team/app";
    const DELETED_BELOW_PREFIX: &str = "deleted.example/all/tool";
    const DOTTED: &str = "harbor.example/proxy/my.group/tool";

    fn found(text: &str) -> Vec<&'static str> {
        let names = KnownNames {
            own_host: "cache.example",
            upstream_hosts: vec!["docker.io", "harbor.example/proxy"],
            is_prefix: &|text| text == "all",
        };
        let filter = names.filter(text).unwrap().unwrap();

        let pulled = [HUB_APP, PROXIED, DELETED, DELETED_BELOW_PREFIX, DOTTED].into_iter();
        pulled.filter(|name| filter.readings().any(|reading| reading.matches_full_name(name, ":1"))).collect()
    }

    #[test]
    fn a_host_selects_its_images_with_or_without_an_upstream() {
        for text in ["docker.io/team/app", "index.docker.io/team/app:1", "Docker.IO/app", "docker.io"] {
            assert_eq!(found(text), [HUB_APP], "{text}");
        }
        for text in ["deleted.example/team/app", "deleted.example/team/*", "cache.example/all/deleted.example/app"] {
            assert_eq!(found(text), [DELETED], "{text}");
        }
        for text in ["deleted.example", "deleted.example/"] {
            assert_eq!(found(text), [DELETED, DELETED_BELOW_PREFIX], "{text}");
        }
        for text in ["quay.io/team/app", "quay.io/all/team/app", "never.example/team/app", "docker.io:5000/team/app"] {
            assert!(found(text).is_empty(), "{text}");
        }
        assert_eq!(found("harbor.example/proxy/team/app"), [PROXIED]);
        assert_eq!(found("my.group/tool"), [DOTTED], "a folder may look like a host");
    }

    #[test]
    fn the_address_of_roadstead_is_ignored() {
        for address in ["cache.example", "cache.example/all", "alias.example/all", "a.b/virtual_registries/container/1"]
        {
            assert_eq!(found(&format!("{address}/team/app")), [HUB_APP, PROXIED, DELETED], "{address}");
            assert_eq!(found(&format!("{address}/docker.io/team/app")), [HUB_APP], "{address}");
        }
        assert!(found("deleted.example/all/tool").contains(&DELETED_BELOW_PREFIX));
    }
}
