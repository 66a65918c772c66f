"""Methods of `/api/v1` for the current state of the server: cached images, activity, and the cluster."""

from __future__ import annotations

from typing import Optional, cast

from .answers import Activity, Cluster, ImageDetails, Images, PurgedImage
from .transport import Query, Transport, segment
from .virtual import GroupId


class State:
    """The methods for cached images, activity, and the cluster."""

    _transport: Transport

    def images(
        self,
        *,
        group_id: Optional[GroupId] = None,
        image: Optional[str] = None,
        search: Optional[str] = None,
        digest: Optional[str] = None,
        only: Optional[str] = None,
        order_by: Optional[str] = None,
        page: Optional[int] = None,
        per_page: Optional[int] = None,
    ) -> Images:
        """Returns one page of the cached repositories, with the counts of all pages.

        `image` filters by repository (exact match), `search` too (substring match). `only` is `hardened`, `replaceable` or
        `unused`. `order_by` is `pulls` (the default), `bytes` or `last_used`. `per_page` is 20 by default, and at most 100.
        """
        query: Query = {
            "group_id": group_id,
            "image": image,
            "search": search,
            "digest": digest,
            "only": only,
            "order_by": order_by,
            "page": page,
            "per_page": per_page,
        }
        return cast(Images, self._transport.json("GET", "/api/v1/images", query=query))

    def image(self, registry_id: int, image: str) -> ImageDetails:
        """Returns the cached tags and the pulls of a repository, such as `library/alpine`."""
        path = f"/api/v1/registries/{segment(registry_id)}/image"
        return cast(ImageDetails, self._transport.json("GET", path, query={"image": image}))

    def purge_image(self, upstream_id: int, image: str, reference: Optional[str] = None) -> PurgedImage:
        """Deletes a repository from the cache of an upstream, or only its tag or digest `reference`.

        Repeat the call while `is_complete` is false.
        """
        path = f"/api/v1/upstreams/{segment(upstream_id)}/purge_image"
        return cast(PurgedImage, self._transport.json("POST", path, body={"image": image, "reference": reference}))

    def activity(self) -> Activity:
        """Returns the pulls of the last 15 minutes and the running downloads. It may be called every second."""
        return cast(Activity, self._transport.json("GET", "/api/v1/activity"))

    def cluster(self) -> Cluster:
        """Returns the state of the regions, gateways and metadata nodes. For admins."""
        return cast(Cluster, self._transport.json("GET", "/api/v1/cluster"))
