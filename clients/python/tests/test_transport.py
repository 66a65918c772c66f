"""Errors, retries, redirects and pagination, against a fake server."""

import socket
import unittest
from datetime import datetime, timedelta, timezone
from email.utils import format_datetime

from virtual_registry_client import ApiError, Forbidden, Incomplete, Invalid, NotFound, RateLimited, Unauthorized, Unreachable

from .fake_server import TOKEN, FakeServer, Reply


class Errors(unittest.TestCase):
    def test_status_determines_the_exception_class(self) -> None:
        for status, body, exception_class, message in [
            (401, {"message": "401 Unauthorized"}, Unauthorized, "401 Unauthorized"),
            (403, {"message": "403 Forbidden"}, Forbidden, "403 Forbidden"),
            (404, {"message": "404 Not found"}, NotFound, "404 Not found"),
            (400, {"error": "name is missing"}, Invalid, "400 Bad Request: name is missing"),
            (429, {"message": "too fast"}, RateLimited, "429 Too Many Requests: too fast"),
            (500, b"<html>", ApiError, "500 Internal Server Error"),
            (409, ["unexpected"], ApiError, "409 Conflict"),
            (400, {"message": None}, Invalid, "400 Bad Request"),
        ]:
            with FakeServer(Reply(status, body)) as server, self.assertRaises(ApiError) as raised:
                server.client(retries=0).get_virtual_registry(7)
            self.assertIs(type(raised.exception), exception_class, status)
            self.assertEqual(raised.exception.status, status)
            self.assertEqual(raised.exception.message, message)
            self.assertIn("GET /api/v4/virtual_registries/container/registries/7: ", str(raised.exception))

    def test_error_has_the_reasons_by_field(self) -> None:
        reply = Reply(400, {"message": {"name": ["has already been taken"], "url": ["is blocked", "is long"]}})
        with FakeServer(reply) as server, self.assertRaises(Invalid) as raised:
            server.client().create_virtual_registry(1, "ci")
        errors = {"name": ["has already been taken"], "url": ["is blocked", "is long"]}
        self.assertEqual(raised.exception.errors, errors)
        message = "400 Bad Request: name has already been taken; url is blocked; url is long"
        self.assertEqual(raised.exception.message, message)

    def test_errors_do_not_contain_the_token(self) -> None:
        reply = Reply(400, {"message": {TOKEN: [f"PRIVATE-TOKEN: {TOKEN}"]}})
        with FakeServer(reply) as server, self.assertRaises(Invalid) as raised:
            server.client().list_virtual_registries(1)
        self.assertNotIn(TOKEN, f"{raised.exception}{raised.exception!r}{raised.exception.errors}")

    def test_html_response_is_an_error(self) -> None:
        reply = Reply(200, b"<html>", {"Content-Type": "text/html"})
        with FakeServer(reply) as server, self.assertRaisesRegex(ApiError, "text/html, not JSON"):
            server.client().list_virtual_registries(1)

    def test_refused_connection(self) -> None:
        with FakeServer() as server:
            client = server.client()
        with self.assertRaisesRegex(Unreachable, "connection refused; check that the server is running") as raised:
            client.list_virtual_registries(1)
        self.assertEqual(raised.exception.status, 0)
        self.assertEqual(len(server.retry_delays), 2)

    def test_timeout(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as silent_server, FakeServer() as server:
            client = server.client(timeout=0.05)
            object.__setattr__(client._transport._connection, "url", f"http://127.0.0.1:{silent_server.getsockname()[1]}")
            with self.assertRaisesRegex(Unreachable, "no response within 0.05 s"):
                client.create_virtual_registry(1, "ci")


class Retries(unittest.TestCase):
    def test_temporary_failures_are_retried(self) -> None:
        for status in (429, 502, 503, 504, None):
            with FakeServer(Reply(status), Reply(status), Reply(200, [])) as server:
                self.assertEqual(server.client().list_virtual_registries(1), [], status)
            self.assertEqual(len(server.requests), 3)
            first, second = server.retry_delays
            self.assertTrue(0.25 <= first <= 0.5 and 0.5 <= second <= 1.0, server.retry_delays)

    def test_number_of_retries_is_limited(self) -> None:
        with FakeServer(*[Reply(503)] * 4) as server, self.assertRaises(ApiError) as raised:
            server.client().list_virtual_registries(1)
        self.assertEqual((raised.exception.status, len(server.requests)), (503, 3))

    def test_permanent_failures_are_not_retried(self) -> None:
        for status in (400, 401, 403, 404, 500, 501):
            with FakeServer(Reply(status)) as server, self.assertRaises(ApiError):
                server.client().list_virtual_registries(1)
            self.assertEqual(len(server.requests), 1, status)

    def test_post_and_patch_are_not_retried(self) -> None:
        for reply in (Reply(503), Reply(None)):
            with FakeServer(reply) as server, self.assertRaises(ApiError):
                server.client().create_virtual_registry(1, "ci")
            with FakeServer(reply) as other_server, self.assertRaises(ApiError):
                other_server.client().update_virtual_registry(7, "ci")
            self.assertEqual((len(server.requests), len(other_server.requests)), (1, 1))

    def test_retry_after_sets_the_delay(self) -> None:
        with FakeServer(Reply(429, headers={"Retry-After": "7"}), Reply(200, [])) as server:
            server.client().list_virtual_registries(1)
        self.assertEqual(server.retry_delays, [7.0])
        retry_date = format_datetime(datetime.now(timezone.utc) + timedelta(seconds=20), usegmt=True)
        with FakeServer(Reply(503, headers={"Retry-After": retry_date}), Reply(200, [])) as server:
            server.client().list_virtual_registries(1)
        self.assertTrue(10 < server.retry_delays[0] <= 20, server.retry_delays)

    def test_long_retry_after_raises_the_error(self) -> None:
        with FakeServer(Reply(429, headers={"Retry-After": "3600"})) as server, self.assertRaises(RateLimited) as raised:
            server.client().list_virtual_registries(1)
        self.assertEqual((raised.exception.retry_after, server.retry_delays), (3600.0, []))

    def test_delete_succeeds_if_a_retry_after_a_lost_response_finds_nothing(self) -> None:
        with FakeServer(Reply(None), Reply(404, {"message": "404 Not found"})) as server:
            server.client().delete_virtual_registry(7)
        with FakeServer(Reply(404, {"message": "404 Not found"})) as server, self.assertRaises(NotFound):
            server.client().delete_virtual_registry(7)
        with FakeServer(Reply(503), Reply(404)) as server, self.assertRaises(NotFound):
            server.client().delete_virtual_registry(7)


class Redirects(unittest.TestCase):
    def test_redirect_to_another_server_is_not_followed(self) -> None:
        with FakeServer() as other_server:
            for status in (301, 302, 303, 307, 308):
                redirect = Reply(status, headers={"Location": f"{other_server.url}/api/v4/groups/1"})
                with FakeServer(redirect) as server, self.assertRaisesRegex(ApiError, "another server"):
                    server.client().list_virtual_registries(1)
        self.assertEqual(other_server.requests, [])
        for other_origin in ("http://localhost", "https://127.0.0.1"):
            with FakeServer() as server:
                port = server.url.rpartition(":")[2]
                server.replies.append(Reply(302, headers={"Location": f"{other_origin}:{port}/"}))
                with self.assertRaisesRegex(ApiError, "another server"):
                    server.client().list_virtual_registries(1)
            self.assertEqual(len(server.requests), 1)

    def test_redirect_within_the_server_is_followed(self) -> None:
        with FakeServer(Reply(302, headers={"Location": "/elsewhere?page=2"}), Reply(200, [])) as server:
            server.client().list_virtual_registries(1)
        self.assertEqual(server.paths()[1], "/elsewhere?page=2")
        self.assertEqual(server.requests[1].headers["Private-Token"], TOKEN)

    def test_redirect_must_preserve_the_method(self) -> None:
        with FakeServer(Reply(308, headers={"Location": "/elsewhere"}), Reply(201, {"id": 1})) as server:
            server.client().create_virtual_registry(1, "ci")
        self.assertEqual((server.requests[1].method, server.requests[1].body), ("POST", {"name": "ci"}))
        with FakeServer(Reply(302, headers={"Location": "/elsewhere"})) as server:
            with self.assertRaisesRegex(ApiError, "does not preserve the method"):
                server.client().create_virtual_registry(1, "ci")
        self.assertEqual(len(server.requests), 1)

    def test_number_of_redirects_is_limited(self) -> None:
        redirects = [Reply(302, headers={"Location": "/loop"})] * 20
        with FakeServer(*redirects) as server, self.assertRaisesRegex(ApiError, "more than 5 redirects"):
            server.client().list_virtual_registries(1)
        self.assertEqual(len(server.requests), 6)


class Pages(unittest.TestCase):
    def test_list_fetches_all_pages(self) -> None:
        pages = [
            Reply(200, [{"id": "a"}, {"id": "b"}], {"X-Next-Page": "2"}),
            Reply(503),
            Reply(200, [{"id": "c"}], {"X-Next-Page": ""}),
        ]
        with FakeServer(*pages) as server:
            entries = server.client().list_cache_entries(3, "library/alpine")
        self.assertEqual([entry["id"] for entry in entries], ["a", "b", "c"])
        path = "/api/v4/virtual_registries/container/upstreams/3/cache_entries?per_page=100&search=library%2Falpine"
        self.assertEqual(server.paths(), [path, path + "&page=2", path + "&page=2"])

    def test_link_header_is_used_without_x_next_page(self) -> None:
        next_link = '<http://internal.example/api/v1/images?cursor=abc&per_page=100>; rel="next"'
        link = f'{next_link}, <http://internal.example/>; rel="first"'
        with FakeServer(Reply(200, [{"at": "1"}], {"Link": link}), Reply(200, [{"at": "2"}])) as server:
            records = list(server.client().v1("images").iterate(search="a"))
        self.assertEqual([record["at"] for record in records], ["1", "2"])
        self.assertEqual(server.paths()[1], "/api/v1/images?per_page=100&search=a&cursor=abc")
        first = Reply(200, [], {"Link": '<http://internal.example/?page=1>; rel="first"'})
        with FakeServer(first) as server:
            self.assertEqual(list(server.client().v1("groups").iterate()), [])
        self.assertEqual(len(server.requests), 1)

    def test_audit_events_continue_with_their_cursor(self) -> None:
        pages = [
            Reply(200, {"events": [{"at": "2", "kind": "pull"}], "next_cursor": "a"}),
            Reply(200, {"events": [], "next_cursor": "b"}),
            Reply(200, {"events": [{"at": "1", "kind": "pull"}], "next_cursor": None}),
        ]
        with FakeServer(*pages) as server:
            events = list(server.client().v1("audit", "events").iterate(from_="2029-01-01"))
        self.assertEqual([event["at"] for event in events], ["2", "1"])
        path = "/api/v1/audit/events?from=2029-01-01"
        self.assertEqual(server.paths(), [path, path + "&cursor=a", path + "&cursor=b"])
        with FakeServer(*[pages[0]] * 9) as server, self.assertRaisesRegex(ApiError, "pagination loop"):
            list(server.client().v1("audit", "events").iterate())

    def test_a_gap_in_the_audit_log_is_raised_after_the_last_event(self) -> None:
        gap = {"gateway": "gw-b", "from": "2030-01-01T00:00:00.000Z", "to": None, "reason": "it cannot upload"}
        page = {"events": [{"at": "1", "kind": "pull"}], "next_cursor": None, "coverage": {"gaps": [gap]}}
        with FakeServer(Reply(200, page)) as server:
            events = server.client().v1("audit", "events").iterate()
            self.assertEqual(next(events)["at"], "1")
            with self.assertRaisesRegex(Incomplete, "records of gw-b from 2030.* until now may be missing"):
                next(events)

    def test_iterator_fetches_pages_on_demand(self) -> None:
        with FakeServer(Reply(200, [{"id": "a"}], {"X-Next-Page": "2"})) as server:
            self.assertEqual(next(server.client().iterate_cache_entries(3))["id"], "a")
        self.assertEqual(len(server.requests), 1)

    def test_pagination_loop_is_an_error(self) -> None:
        replies = [Reply(200, [], {"X-Next-Page": "2"})] * 20
        with FakeServer(*replies) as server, self.assertRaisesRegex(ApiError, "pagination loop"):
            server.client().list_cache_entries(3)
        self.assertEqual(len(server.requests), 2)


if __name__ == "__main__":
    unittest.main()
