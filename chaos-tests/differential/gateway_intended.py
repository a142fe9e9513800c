"""The intended differences from nginx. docs/differential.md explains them."""

import re
from urllib.parse import unquote

from http_wire import Observation

# Each pattern matches the start of a cause: what differs, with nginx's side first, and the shrunk case.
PATTERNS = {
    "dot segments are resolved, or rejected if hidden": r"(target|location|route \S+|status \S+):.* path='/(\.|\.\.|%2e%2E)'",
    "encoded reserved characters are not decoded": r"(route \S+|status (301|413)/\w+):.*(%2F|%40|%0A)|target:(?=.*rewrite\.test).*(%2F|%0A)",
    "another spelling of a restricted path is rejected": r"status \w+/403:(?=.*'/private').* path='(;v=1|\\\\)'",
    "a Prefix matches without its trailing slash": r"status 301/\w+:.* prefix='/dir'",
    "an absolute target overrides Host": r"header (x-forwarded-)?host:.* origin=|status 400/\w+:(?=.* origin=).* host=",
    "chunked requests are streamed": r"length: framing='(chunked|extension|trailer)'$",
    "unusual headers are forwarded": r"(header (x[_.]a|te)|reply-header x-accel-buffering):",
    "Forwarded and fragments are removed": r"header forwarded:|(target|location):.* path='#a'",
    "the backend judges methods and escapes": r"status 40[05]/\w+:.* (method='(get|TRACE)'|path='%(zz|00)')",
    "Transfer-Encoding overrides Content-Length": r"status 400/\w+:.* (framing='both'|framing=.*Content-Length)|status 502/forwarded:.* reply-framing='both'",
    "longer lines are accepted": r"status (400|414|502)/\w+:.*\{(5000|9000)\}",
    "at most 1,000 headers": r"status \w+/431:.*header-count='1500'",
    "malformed requests are rejected": r"status \w+/400:.* (header='(X\(A\): 1|X-A|X-A: \\x01)'|host='paths.test:a'|version='( HTTP/1.1|HTTP/1.2)')",
    "malformed responses are rejected": r"status \w+/502:.* (reply-header='(X\(B\): 1|X-B)'|status='abc'|reply-framing='truncated')",
    "an invalid request gets another error or a redirect": r"status (400|501|505)/(301|40[034]|413|501):",
}


def decode(target: str) -> str:
    return unquote(target, "latin-1").rstrip("?&")


def intended_reason(cause: str, expected: Observation, actual: Observation) -> str | None:
    aspect = cause.partition(":")[0]
    is_rebuilt = aspect == "location" or (aspect == "target" and re.search(r"rewrite\.test|origin=|Upgrade", cause))
    if is_rebuilt and decode(expected[aspect]) == decode(actual[aspect]) and len(actual[aspect]) > len(expected[aspect]):
        return "a rebuilt target has more characters encoded"

    # Only the spelling of the host varies in case.
    cause = cause.replace("REWRITE", "rewrite")
    return next((reason for reason, pattern in PATTERNS.items() if re.match(pattern, cause)), None)
