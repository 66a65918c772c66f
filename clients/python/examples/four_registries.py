"""Creates a virtual registry with four upstreams, pulls an image through each, and lists the cache entries.

Run `docker login` first: one upstream has an account, so pulls need a token even on the server's own machine.

The script also works with GitLab's container virtual registry. Only the environment variables differ:

- GITLAB_URL and GITLAB_TOKEN: the server and the token.
- DHI_USERNAME and DHI_PASSWORD: the credentials for Docker Hardened Images.
- PULL: the command that pulls an image. Default: `docker pull -q`.
"""

import os
import shlex
import subprocess
from urllib.parse import urlsplit

from virtual_registry_client import VirtualRegistryClient

# One image from each upstream. Docker Hub's official images need the `library/` prefix. Hardened image names have one
# path segment, while names on MCR and Quay can have several.
IMAGES = [
    "library/alpine:3.20",
    "python:3.13",
    "dotnet/runtime:8.0",
    "prometheus/prometheus:v3.0.0",
]


def main() -> None:
    client = VirtualRegistryClient()
    registry = client.create_virtual_registry("785414", "platform-images", "Images for CI jobs")
    client.create_upstream(registry["id"], "https://registry-1.docker.io", "Docker Hub", cache_validity_hours=24)
    client.create_upstream(
        registry["id"],
        "https://dhi.io",
        "Docker Hardened Images",
        username=os.environ["DHI_USERNAME"],
        password=os.environ["DHI_PASSWORD"],
        cache_validity_hours=24,
    )
    client.create_upstream(registry["id"], "https://mcr.microsoft.com", "Microsoft", cache_validity_hours=48)
    client.create_upstream(registry["id"], "https://quay.io", "Quay", cache_validity_hours=24)

    host = urlsplit(os.environ["GITLAB_URL"]).netloc
    for image in IMAGES:
        name = f"{host}/virtual_registries/container/{registry['id']}/{image}"
        subprocess.run([*shlex.split(os.environ.get("PULL", "docker pull -q")), name], check=True)

    for upstream in client.list_registry_upstreams(registry["id"]):
        position = upstream["registry_upstream"]["position"]
        print(f"{position}. {upstream['name']} ({upstream['url']}, {upstream['cache_validity_hours']} h)")
        for entry in client.list_cache_entries(upstream["id"]):
            print(f"   {entry['relative_path']} {entry['size']} {entry['downloads_count']}")


if __name__ == "__main__":
    main()
