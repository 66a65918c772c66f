#!/usr/bin/env python3
"""Counts the pulls that fail or get an old image through a cache, although its upstream could have answered them.

`loadtest/compare DIRECTORY wrong-pulls` starts the caches and calls this script. docs/reference/benchmarks.md has the
definition of a wrong pull, and the results.

The load driver only counts failures, so it cannot tell which of them the upstream has caused. This script records when each
pull, push and fault happened, and judges the pulls afterwards. Every cache gets the same schedule.
"""

import argparse
import hashlib
import itertools
import json
import math
import random
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import asdict, dataclass, field
from functools import partial
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

# All times are in seconds.
DURATION = 45
PULLS_PER_SECOND = 10
TAGS, PUSH_INTERVAL = 15, 10
LAYERS = [20_000, 20_000]
BROKEN_IMAGES = 4
REQUEST_TIMEOUT = 60

# What a cache may do without being wrong: reuse a failure, and take some time to see a push.
FAILURE_REUSE, PUSH_DELAY = 1, 2

ACCEPT = {"Accept": "application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json"}

Fault = dict[str, object]


class RequestFailed(Exception):
    pass


@dataclass(frozen=True)
class Image:
    repository: str
    tag: str


@dataclass
class Pull:
    image: Image
    started: float
    seconds: float = 0
    digest: str | None = None
    error: str | None = None


@dataclass
class Outage:
    """A period in which the upstream cannot answer pulls: those of `images`, or all of them if that is None."""

    start: float
    end: float
    images: set[Image] | None = None

    def excuses(self, pull: Pull) -> bool:
        if self.images is not None and pull.image not in self.images:
            return False
        return self.start <= pull.started + pull.seconds and pull.started <= self.end + FAILURE_REUSE


@dataclass
class Result:
    """One cache in one situation. `answerable` and `median_seconds` leave out the pulls that an outage excuses."""

    situation: str
    server: str
    pulls: int
    answerable: int
    failed: list[Pull]
    old: list[Pull]
    median_seconds: float
    upstream_requests: int


class Upstream:
    """The control API of the synthetic upstream, which docs/developers/testing.md describes."""

    def __init__(self, control_address: str) -> None:
        self.control_address = control_address
        self.seeds = itertools.count(time.time_ns())

    def control(self, method: str, name: str, body: object = None) -> Any:
        with closing(HTTPConnection(self.control_address, timeout=REQUEST_TIMEOUT)) as connection:
            connection.request(method, f"/_control/{name}", None if body is None else json.dumps(body))
            response = connection.getresponse()
            content = response.read()

        if response.status >= 300:
            raise SystemExit(f"The upstream has refused {name}: {content.decode()}")
        return json.loads(content or "null")

    def push(self, image: Image) -> list[str]:
        """Pushes new content, and returns the digests of its manifest, configuration and layers."""
        [created] = self.control("POST", "images", [{**asdict(image), "seed": next(self.seeds), "layers": LAYERS}])
        return [created["digest"], *(blob["digest"] for blob in created["blobs"])]

    def set_faults(self, faults: list[Fault]) -> None:
        self.control("PUT", "faults", faults)

    def requests(self) -> int:
        by_kind = self.control("GET", "counters")["requests"]
        return sum(sum(by_key.values()) for by_key in by_kind.values())


@contextmanager
def start_upstream(program: str, address: str) -> Iterator[Upstream]:
    # This profile has a token service and a CDN, but no pull limit. Its tokens last an hour.
    command = [program, "upstream", "--profile", "google", "--listen", address, "--control-listen", "127.0.0.1:0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            lines = (line for line in process.stdout or [] if line.startswith("control API: "))
            announcement = next(lines, None)
            if announcement is None:
                raise SystemExit("The synthetic upstream has not started.")
            yield Upstream(urlsplit(announcement.split()[-1]).netloc)
        finally:
            process.terminate()


def download(url: str, image: Image) -> str:
    """Resolves the tag with HEAD, like containerd, and verifies all parts of the image. Returns its digest. Never retries."""
    server = urlsplit(url)
    connection = HTTPConnection(server.netloc, timeout=REQUEST_TIMEOUT)

    def request(method: str, kind: str, reference: str) -> tuple[str, bytes]:
        connection.request(method, f"/v2{server.path}/{image.repository}/{kind}/{reference}", headers=ACCEPT)
        response = connection.getresponse()
        content = response.read()
        if response.status != 200:
            raise RequestFailed(f"{method} {kind}: status {response.status}")
        if method == "GET" and reference != f"sha256:{hashlib.sha256(content).hexdigest()}":
            raise RequestFailed(f"{method} {kind}: wrong content")
        return response.getheader("Docker-Content-Digest", ""), content

    with closing(connection):
        digest, _ = request("HEAD", "manifests", image.tag)
        _, content = request("GET", "manifests", digest)
        manifest = json.loads(content)
        for blob in [manifest["config"], *manifest["layers"]]:
            request("GET", "blobs", blob["digest"])
    return digest


@dataclass
class Trial:
    """One situation for one cache. It has repositories of its own, in three namespaces."""

    upstream: Upstream
    url: str
    name: str
    # Actions, each with its time since the start.
    schedule: list[tuple[float, Callable[[], object]]] = field(default_factory=list)
    began: float = 0
    pulls: list[Pull] = field(default_factory=list)
    outages: list[Outage] = field(default_factory=list)
    # The images in repositories that the cache has not seen, so that it has no token for them.
    without_token: set[Image] = field(default_factory=set)
    current_digests: dict[Image, str] = field(default_factory=dict)
    replaced_at: dict[str, float] = field(default_factory=dict)

    def now(self) -> float:
        return time.monotonic() - self.began

    def image(self, kind: str, number: int, tag: str = "main") -> Image:
        return Image(f"{self.name}-{number % 3}/{kind}-{number}", tag)

    def push(self, image: Image) -> list[str]:
        digests = self.upstream.push(image)
        if image in self.current_digests:
            self.replaced_at[self.current_digests[image]] = self.now()
        self.current_digests[image] = digests[0]
        return digests

    def pull(self, image: Image) -> None:
        pull = Pull(image, self.now())
        try:
            pull.digest = download(self.url, image)
        except (RequestFailed, HTTPException, OSError) as error:
            pull.error = str(error) or type(error).__name__
        pull.seconds = self.now() - pull.started
        self.pulls.append(pull)

    def warm(self, image: Image) -> None:
        self.push(image)
        # The cache may still be recovering from the previous situation.
        deadline = time.monotonic() + REQUEST_TIMEOUT
        while True:
            try:
                download(self.url, image)
                return
            except (RequestFailed, HTTPException, OSError) as error:
                if time.monotonic() > deadline:
                    raise SystemExit(f"Cannot warm the cache at {self.url}: {error}") from error
                time.sleep(1)

    def at(self, seconds: float, action: Callable[[], object]) -> None:
        self.schedule.append((seconds, action))

    def plan_usual_load(self) -> None:
        """Four pulls in five are of cached tags that keep moving. The others are of new tags and new repositories."""
        for number in range(TAGS):
            image = self.image("app", number)
            self.warm(image)
            for start in range(0, DURATION - PUSH_INTERVAL + 1, PUSH_INTERVAL):
                self.at(start + PUSH_INTERVAL * number / TAGS, partial(self.push, image))

        chance = random.Random(0)
        for number in range(DURATION * PULLS_PER_SECOND):
            if number % 10 == 0:
                image = self.image("new", number)
                self.without_token.add(image)
                self.push(image)
            elif number % 10 == 1:
                image = self.image("app", chance.randrange(TAGS), f"build-{number}")
                self.push(image)
            else:
                image = self.image("app", chance.randrange(TAGS))
            self.at(chance.uniform(0, DURATION), partial(self.pull, image))

    def keep_retrying(self, broken: list[Image]) -> None:
        """Adds a client for each broken image, which pulls it every second."""
        self.outages.append(Outage(0, math.inf, set(broken)))
        for number, image in enumerate(broken):
            for second in range(DURATION):
                self.at(second + number / len(broken), partial(self.pull, image))

    def hold_faults(self, seconds: float, faults: Callable[[float], list[Fault]]) -> None:
        """Applies faults for a while. They are a function of the time that is left."""
        end = self.now() + seconds
        while (left := end - self.now()) > 0:
            self.upstream.set_faults(faults(left))
            time.sleep(min(left, 0.1))
        self.upstream.set_faults([])

    def fail(self, seconds: float, faults: Callable[[float], list[Fault]]) -> None:
        start = self.now()
        self.hold_faults(seconds, faults)
        self.outages.append(Outage(start, self.now()))

    def refuse_connections(self, seconds: float) -> None:
        start = self.now()
        self.upstream.control("POST", "down")
        time.sleep(seconds)
        self.upstream.control("POST", "up")
        self.outages.append(Outage(start, self.now()))

    def refuse_tokens(self, seconds: float) -> None:
        start = self.now()
        self.hold_faults(seconds, token_limit)
        # Retry-After is rounded up, so it may ask a cache to stay away for a second longer.
        self.outages.append(Outage(start, self.now() + 1, self.without_token))

    def run(self) -> None:
        # Each action gets a thread at once, so that a slow cache does not get fewer pulls.
        with ThreadPoolExecutor(len(self.schedule)) as threads:
            running = []
            self.began = time.monotonic()
            for seconds, action in sorted(self.schedule, key=lambda entry: entry[0]):
                time.sleep(max(0, seconds - self.now()))
                running.append(threads.submit(action))

        for finished in running:
            finished.result()

    def is_answerable(self, pull: Pull) -> bool:
        return not any(outage.excuses(pull) for outage in self.outages)

    def is_old(self, pull: Pull) -> bool:
        return self.replaced_at.get(pull.digest or "", math.inf) + PUSH_DELAY < pull.started


def status(code: int, **conditions: object) -> Fault:
    return {"effect": {"status": {"status": code}}, **conditions}


def latency(seconds: float) -> Fault:
    return {"effect": {"latency": {"millis": round(seconds * 1000)}}}


def token_limit(seconds_left: float) -> list[Fault]:
    retry_after = {"headers": {"headers": [["Retry-After", str(math.ceil(seconds_left))]]}}
    return [status(429, kinds=["token"]), {"effect": retry_after, "kinds": ["token"]}]


def no_fault(_trial: Trial) -> None:
    """Shows whether a cache keeps up with the load."""


def short_outages(trial: Trial) -> None:
    trial.at(3, partial(trial.fail, 2, lambda _: [status(503)]))
    trial.at(13, partial(trial.refuse_connections, 2))
    # The requests of these six seconds are all answered at their end.
    trial.at(23, partial(trial.fail, 6, lambda left: [latency(left)]))
    trial.at(37, partial(trial.fail, 1, lambda _: [status(502)]))


def slow_upstream(trial: Trial) -> None:
    trial.upstream.set_faults([latency(2.3)])


def limited_tokens(trial: Trial) -> None:
    for start in 5, 25:
        trial.at(start, partial(trial.refuse_tokens, 10))


def broken_repositories(trial: Trial) -> None:
    broken = [trial.image("broken", number) for number in range(BROKEN_IMAGES)]
    for image in broken[::2]:
        trial.warm(image)

    trial.upstream.set_faults([status(500, repository=image.repository) for image in broken])
    trial.keep_retrying(broken)


def broken_layers(trial: Trial) -> None:
    """The broken images share their repositories with healthy ones, and half of them replace a cached image."""
    broken = [trial.image("app", number, "broken") for number in range(BROKEN_IMAGES)]
    for image in broken[::2]:
        trial.warm(image)

    last_layers = [trial.push(image)[-1] for image in broken]
    trial.upstream.set_faults([status(500, reference=layer) for layer in last_layers])
    trial.keep_retrying(broken)


SITUATIONS: dict[str, Callable[[Trial], None]] = {
    "no-fault": no_fault,
    "short-outages": short_outages,
    "limited-tokens": limited_tokens,
    "broken-repositories": broken_repositories,
    "broken-layers": broken_layers,
    "slow-upstream": slow_upstream,
}


def measure(upstream: Upstream, situation: str, server: str, url: str) -> Result:
    upstream.set_faults([])
    trial = Trial(upstream, url, f"{situation}-{next(upstream.seeds)}")
    trial.plan_usual_load()
    SITUATIONS[situation](trial)

    upstream.control("POST", "counters/reset")
    trial.run()

    answerable = [pull for pull in trial.pulls if trial.is_answerable(pull)]
    return Result(
        situation,
        server,
        pulls=len(trial.pulls),
        answerable=len(answerable),
        failed=[pull for pull in answerable if pull.error],
        old=[pull for pull in answerable if trial.is_old(pull)],
        median_seconds=statistics.median(pull.seconds for pull in answerable),
        upstream_requests=upstream.requests(),
    )


def print_row(situation: str, server: str, *figures: object) -> None:
    print(f"{situation:21}{server:14}", *(f"{figure:>12}" for figure in figures), sep="", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description="Counts the wrong pulls through caches while their upstream has faults.")
    parser.add_argument("--loadtest", required=True, metavar="PROGRAM", help="roadstead-loadtest, which serves the upstream")
    parser.add_argument("--upstream-listen", required=True, metavar="ADDRESS", help="where the caches expect their upstream")
    parser.add_argument("--server", required=True, action="append", metavar="NAME=URL", help="a cache, over HTTP; can be repeated")
    parser.add_argument("--situation", action="append", choices=SITUATIONS, help="can be repeated; default: all")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write the results, with each wrong pull, to this file")
    arguments = parser.parse_args()

    results = []
    print_row("SITUATION", "SERVER", "PULLS", "ANSWERABLE", "FAILED", "OLD IMAGE", "MEDIAN", "REQUESTS")
    with start_upstream(arguments.loadtest, arguments.upstream_listen) as upstream:
        for situation, server in itertools.product(arguments.situation or SITUATIONS, arguments.server):
            name, _, url = server.partition("=")
            result = measure(upstream, situation, name, url)
            results.append(asdict(result))

            counts = result.pulls, result.answerable, len(result.failed), len(result.old)
            print_row(situation, name, *counts, f"{result.median_seconds:.3f} s", result.upstream_requests)

    if arguments.json:
        arguments.json.write_text(json.dumps(results, indent=2) + "\n")


if __name__ == "__main__":
    main()
