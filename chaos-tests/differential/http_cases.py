"""Generates HTTP exchanges. A case lists its deviations from `GET /` and a plain response, so any subset is a case too."""

import re
from random import Random

Case = tuple[tuple[str, str], ...]

# `{N}` stands for N letters. Text is sent as Latin-1.
CHOICES = {
    "method": ["POST", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS", "PROPFIND", "M-SEARCH"],
    "origin": ["http://paths.test", "http://REWRITE.test:80"],
    "prefix": ["/app", "/app", "/app/v1", "/exact", "/text", "/dir", "/private", "/small", "/moved", "/@me", "/%40me", "/APP"],
    "path": [
        "/", "/", "/x", "/x", "/v1", "/app", "/private", "/%61pp", ".js", "/.", "/..", "/%2e%2E", "%2F", "%20", "%25", "%3F", "%23",
        "%C3%A9", "\xc3\xa9", "\xe9", ";v=1", "+", ":", "|", "[1]", "{a}", "^", "`", '"', "<", "\\", "&", "/{3000}",
    ],
    "query": ["", "a=1", "a=%20+b", 'q={j="n"}', "a[]=|", "a=<>", "u=/../?", "%", "\xc3\xa9", "\xe9", "'`^\\", "{1000}"],
    "version": ["HTTP/1.0"],
    "host": ["rewrite.test", "rewrite.test", "rewrite.test", "PATHS.test", "paths.test:80", "paths.test.", "a.wild.test",
             "a.b.wild.test", "wild.test", "[::1]:80"],
    "header": [
        "Accept: */*", "Accept-Encoding: gzip", "Cookie: a=1", "Cookie: b={7000}", "X-A:", "X-A:1", "x-a:  1  2 ", "X-A: \xe9",
        "X_A: 1", "X.A: 1", "Range: bytes=0-1", 'If-None-Match: "b"', "Authorization: Bearer a", "Proxy-Authorization: a",
        "Proxy: a", "X-Forwarded-For: 192.0.2.1", "X-Forwarded-Proto: https", "X-Forwarded-Host: a", "Forwarded: for=a",
        "Connection: close", "Connection: keep-alive", "Connection: X-Forwarded-For, Host", "Keep-Alive: timeout=5",
        "TE: trailers", "Expect: 100-continue", "Connection: Upgrade\r\nUpgrade: websocket", "Content-Type: application/grpc-web",
        "SOAPAction: a", "X-Request-ID: a", "X-Real-IP: 192.0.2.1", "X-Forwarded-Port: 1", "X-Forwarded-Scheme: https", "X-Scheme: https",
    ],
    "body": ["a", "\x00\xff\r\n", "GET /<a> HTTP/1.1\r\n\r\n", "{1024}", "{1025}", "{70000}"],
    "framing": ["length", "chunked", "chunked", "extension", "trailer"],
    "status": ["201 Created", "200", "200 Fine", "204 No Content", "302 Found", "304 Not Modified", "404 Not Found", "503 Busy", "799 A"],
    "reply-header": [
        "Set-Cookie: a=1; Path=/", "Set-Cookie: b={1000}", "Location: /x", "Content-Type: text/html", 'ETag: "a"', "X-B:", "X_B: 1",
        "X-B: \xe9", "Content-Encoding: gzip", "Keep-Alive: timeout=5", "Vary: *", "X-Accel-Buffering: no", "x-b: 1",
        "WWW-Authenticate: Basic",
    ],
    "reply-body": ["", "\x00\xff\r\n", "{70000}"],
    "reply-framing": ["chunked", "extension", "trailer", "close"],
}
# At most one for each case, because a rejection hides everything else.
UNUSUAL = {
    "method": ["TRACE", "get", "G(T"],
    "path": ["%zz", "%00", "%0A", " x", "\x7f", "#a", "/{9000}"],
    "version": ["HTTP/1.2", "HTTP/3.0", "http/1.1", " HTTP/1.1"],
    "host": ["", "a..test", "paths.test/a", "paths.test:a", "a b", "none"],
    "header": ["Host: a", "X-A : 1", "X-A", "X(A): 1", "X-A: 1\r\n 2", "X-A: \x00", "X-A: \x01", "X-A: {9000}",
               "Content-Length: -1", "Content-Length: a", "Transfer-Encoding: gzip"],
    "header-count": ["90", "150", "1500"],
    "newline": ["\n"],
    "framing": ["both", "bad-chunk", "gzip"],
    "reply-header": ["X-B : 1", "X-B", "X(B): 1", "X-B: 1\r\n 2", "X-B: {5000}"],
    "reply-header-count": ["90", "150"],
    "reply-framing": ["both", "truncated"],
    "status": ["abc"],
}
SLOTS = [*CHOICES, "prefix", "prefix", "host", "path", "path", "path", "header", "header", "reply-header"]


def generate(random: Random) -> Case:
    parts = [(slot, random.choice(CHOICES[slot])) for slot in SLOTS if random.random() < 0.25]
    if random.random() < 0.2:
        parts.append(random.choice([(slot, value) for slot, values in UNUSUAL.items() for value in values]))

    return tuple(dict.fromkeys(parts))


def every(case: Case, slot: str) -> list[str]:
    return [re.sub(r"\{(\d+)\}", lambda match: "x" * int(match[1]), value) for name, value in case if name == slot]


def last(case: Case, slot: str, default: str = "") -> str:
    return [default, *every(case, slot)][-1]


def frame(body: str, framing: str) -> tuple[list[str], str]:
    """Returns the framing headers and the encoded body."""
    length = f"Content-Length: {len(body)}"
    chunked = "Transfer-Encoding: chunked"
    extension = ";a=b" if framing == "extension" else ""
    chunks = "".join(f"{len(part):X}{extension}\r\n{part}\r\n" for part in (body[:3], body[3:]) if part)

    return {
        "close": ([], body),
        "length": ([length], body),
        "truncated": ([f"Content-Length: {len(body) + 1}"], body),
        "chunked": ([chunked], f"{chunks}0\r\n\r\n"),
        "extension": ([chunked], f"{chunks}0\r\n\r\n"),
        "trailer": ([chunked], f"{chunks}0\r\nX-Sum: 1\r\n\r\n"),
        "both": ([length, chunked], f"{chunks}0\r\n\r\n"),
        "gzip": (["Transfer-Encoding: gzip, chunked"], f"{chunks}0\r\n\r\n"),
        "bad-chunk": ([chunked], f"{chunks}z\r\n\r\n"),
    }[framing]


def headers(case: Case, slot: str) -> list[str]:
    return every(case, slot) + ["X-N: 1"] * int(last(case, f"{slot}-count", "0"))


def request(case: Case) -> bytes:
    path = last(case, "prefix") + "".join(every(case, "path"))
    target = last(case, "origin") + "/" + path.removeprefix("/")
    if query := every(case, "query"):
        target += "?" + "&".join(query)

    lines = [f"{last(case, 'method', 'GET')} {target} {last(case, 'version', 'HTTP/1.1')}"]
    if last(case, "host") != "none":
        lines.append(f"Host: {last(case, 'host', 'paths.test')}")

    body = last(case, "body")
    framing, body = frame(body, last(case, "framing", "length" if body else "close"))
    return last(case, "newline", "\r\n").join([*lines, *headers(case, "header"), *framing, "", body]).encode("latin-1")


def reply_closes(case: Case) -> bool:
    return last(case, "reply-framing") in ("close", "truncated")


def reply(case: Case) -> bytes:
    status = last(case, "status", "200 OK")
    framing, body = frame(last(case, "reply-body", "hello"), last(case, "reply-framing", "length"))
    if last(case, "method") == "HEAD" or status.startswith(("204", "304")):
        body = ""
    if reply_closes(case):
        framing.append("Connection: close")

    return "\r\n".join([f"HTTP/1.1 {status}", "X-Backend: 1", *headers(case, "reply-header"), *framing, "", body]).encode("latin-1")
