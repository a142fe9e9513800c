"""Tests of the accepted differences, and of their effect on each suite's result. They need no server."""

import io
import json
import unittest
from collections import defaultdict
from contextlib import redirect_stderr, redirect_stdout
from typing import Any
from unittest.mock import patch

import api_conditions
import controller_conditions
import controllers
import gateway
import gateway_conditions
import pod_conditions
import pods
from accepted import AcceptedDifferences, Mismatch
from main import FULL_RUN_REQUESTS, conclude, parse_arguments
from pod_views import VIEWS
from runner import Runner
from server import MAX_IDLE_SECONDS, Server

DOCUMENT = """
intended:
  ceiling: 2
  entries: [{reason: spelling, patterns: ['respelled$', '^Pod .*respelled']}]
known:
  ceiling: 1
  entries: [{reason: replicas, patterns: ['null-replicas$']}]
older_peers:
  '1.34':
    ceiling: 1
    entries: [{reason: newer warning, patterns: ['^Service warnings']}]
"""

CONDITIONAL = """
intended:
  ceiling: 1
  entries: [{reason: further field, patterns: ['^status'], condition: is_added}]
known:
  ceiling: 1
  entries: [{reason: swap, patterns: ['^memory'], host: cgroup-v1}]
"""


def is_added(mismatch: Mismatch) -> bool:
    return mismatch.theirs is None


def conditional(text: str = CONDITIONAL, *, has_cgroup_v1: bool = True) -> AcceptedDifferences:
    return AcceptedDifferences(text, file_name="other.yaml", conditions=[is_added], host={"cgroup-v1": has_cgroup_v1})


def unmatched(accepted: AcceptedDifferences) -> list[str]:
    return [pattern.regex.pattern for pattern in accepted.unmatched()]


class FileTest(unittest.TestCase):
    def test_the_repositorys_file_is_at_its_ceilings(self) -> None:
        older, current = (api_conditions.load_accepted(version) for version in ("1.34", "1.36"))
        self.assertGreater(len(older.intended), len(current.intended))

    def test_another_pattern_in_an_entry_exceeds_the_ceiling(self) -> None:
        with self.assertRaisesRegex(ValueError, "known has 2 patterns, above its ceiling of 1"):
            AcceptedDifferences(DOCUMENT.replace("'null-replicas$'", "'null-replicas$', other"), "1.36")

    def test_a_removed_pattern_lowers_the_ceiling(self) -> None:
        with self.assertRaisesRegex(ValueError, "intended has 1 patterns: lower its ceiling from 2"):
            AcceptedDifferences(DOCUMENT.replace("'respelled$', ", ""), "1.36")

    def test_the_ceiling_of_another_peer_applies_too(self) -> None:
        with self.assertRaisesRegex(ValueError, "1.34 has 2 patterns"):
            AcceptedDifferences(DOCUMENT.replace("'^Service warnings'", "one, two"), "1.36")

    def test_an_entry_needs_a_list_of_patterns(self) -> None:
        for patterns in ("[]", "x"):
            with self.subTest(patterns), self.assertRaisesRegex(ValueError, "'replicas' needs a list of patterns"):
                AcceptedDifferences(DOCUMENT.replace("['null-replicas$']", patterns), "1.36")


class MatchingTest(unittest.TestCase):
    def test_a_pattern_accepts_only_in_its_section(self) -> None:
        accepted = AcceptedDifferences(DOCUMENT, "1.36")

        self.assertTrue(accepted.is_intended("Job", "object respelled"))
        self.assertTrue(accepted.is_known("Job", "null-replicas"))
        self.assertFalse(accepted.is_known("Job", "object respelled"))
        self.assertFalse(accepted.is_intended("Job", "null-replicas"))

    def test_an_older_peers_patterns_apply_only_to_it(self) -> None:
        self.assertTrue(AcceptedDifferences(DOCUMENT, "1.34").is_intended("Service", "warnings"))
        self.assertFalse(AcceptedDifferences(DOCUMENT, "1.36").is_intended("Service", "warnings"))

    def test_strict_accepts_only_what_the_peers_age_explains(self) -> None:
        self.assertEqual(unmatched(AcceptedDifferences(DOCUMENT, "1.34", strict=True)), ["^Service warnings"])

    def test_each_pattern_of_an_entry_must_match(self) -> None:
        accepted = AcceptedDifferences(DOCUMENT, "1.36")

        accepted.is_intended("Job", "object respelled")
        self.assertEqual(unmatched(accepted), ["^Pod .*respelled", "null-replicas$"])

        accepted.is_intended("Pod", "object respelled")
        self.assertEqual(unmatched(accepted), ["null-replicas$"])
        self.assertEqual(accepted.report()[0], "intended difference respelled$: 2 times (spelling)")


class ConditionTest(unittest.TestCase):
    def test_both_the_pattern_and_the_condition_must_hold(self) -> None:
        accepted = conditional()

        self.assertFalse(accepted.accept("status", Mismatch("status", {"status": 1}, {"status": 2})))
        self.assertFalse(accepted.accept("spec", Mismatch("spec", {}, {"spec": 2})))
        self.assertEqual(unmatched(accepted), ["^status", "^memory"])

        self.assertTrue(accepted.accept("status", Mismatch("status", {}, {"status": 2})))
        self.assertEqual(unmatched(accepted), ["^memory"])

    def test_an_unsettled_state_is_not_counted(self) -> None:
        accepted = conditional()

        self.assertTrue(accepted.would_accept("status", Mismatch("status", {}, {"status": 2})))
        self.assertIn("^status", unmatched(accepted))

    def test_an_entry_for_another_host_neither_accepts_nor_is_stale(self) -> None:
        mismatch = Mismatch("memory", {"memory": 1}, {"memory": 2})
        elsewhere = conditional(has_cgroup_v1=False)

        self.assertTrue(conditional().accept("memory", mismatch))
        self.assertFalse(elsewhere.accept("memory", mismatch))
        self.assertEqual(unmatched(elsewhere), ["^status"])

    def test_a_mistake_in_an_entry_is_rejected_on_any_host(self) -> None:
        mistakes = [
            ("reason: swap, ", "", "needs a reason"),
            ("condition:", "conditions:", "unknown fields"),
            ("is_added", "is_missing", "unknown condition 'is_missing'"),
            ("cgroup-v1", "cgroup-v3", "unknown host 'cgroup-v3'"),
            (", condition: is_added", "", "no entry names the conditions"),
            ("'^memory'", "one, two", "above its ceiling"),
        ]
        for old, new, message in mistakes:
            with self.subTest(message), self.assertRaisesRegex(ValueError, f"^other.yaml: .*{message}"):
                conditional(CONDITIONAL.replace(old, new), has_cgroup_v1=False)


class SuiteFileTest(unittest.TestCase):
    """Loading a file also checks its ceilings and its names."""

    def test_controllers(self) -> None:
        key = "jobs web startTime"
        suspended = Mismatch(key, {key: "set"}, {"jobs web Suspended": "True JobSuspended"})
        older = controller_conditions.load_accepted("1.34")

        self.assertTrue(older.accept(key, suspended))
        self.assertFalse(older.accept(key, Mismatch(key, {key: "set"}, {})))
        self.assertFalse(controller_conditions.load_accepted("1.36").accept(key, suspended))

    def test_pods(self) -> None:
        def accepts(runtime_version: str, key: str, theirs: Any, ours: Any) -> bool:
            accepted = pod_conditions.load_accepted("1.36", pod_conditions.host_properties(runtime_version))
            return accepted.accept(key, pod_conditions.PodMismatch(key, {key: theirs}, {key: ours}, VIEWS.base()))

        self.assertTrue(accepts("containerd://2.1.4", "mount /etc/hosts", "ext4 rw", "ext4 rw,nosuid,nodev"))
        self.assertFalse(accepts("containerd://2.1.4", "mount /etc/hosts", "ext4 rw,nosuid,nodev", "ext4 rw"))
        self.assertFalse(accepts("containerd://2.1.4", "mount /etc/hosts", "ext4 rw", None))

        self.assertTrue(accepts("containerd://1.6.20~ds1", "container main user.linux.uid", None, 0))
        self.assertFalse(accepts("containerd://2.1.4", "container main user.linux.uid", None, 0))

    def test_gateway(self) -> None:
        accepted = gateway_conditions.load_accepted()
        cause = "target: host='rewrite.test' query='a=<>'"

        self.assertTrue(accepted.accept(cause, Mismatch("target", {"target": "/?a=<>"}, {"target": "/?a=%3C%3E"})))
        self.assertFalse(accepted.accept(cause, Mismatch("target", {"target": "/?a=<>"}, {"target": "/?b=%3C%3E"})))


class SuiteResultTest(unittest.TestCase):
    """Runs each suite's `main` without its servers, so that nothing differs and no pattern matches."""

    def setUp(self) -> None:
        for target in ("controllers.Cluster", "controllers.run", "pods.run", "proxies.running"):
            self.enterContext(patch(target))

        peer = self.enterContext(patch("pods.Cluster")).return_value.server
        peer.require.return_value = {"status": {"nodeInfo": {"containerRuntimeVersion": "containerd://2.1.4"}}}
        self.enterContext(patch("pods.Trial")).return_value.differences = {}

        self.enterContext(patch("gateway.observe", return_value=({"status": "200"}, {"status": "200"})))
        self.enterContext(patch("gateway.FULL_RUN_CASES", 10))

        self.output = self.enterContext(redirect_stdout(io.StringIO()))
        self.enterContext(redirect_stderr(io.StringIO()))

    def check_suite(self, suite: Any, operands: list[str], file_name: str, narrowing: list[str]) -> None:
        def exit_code(*options: str) -> Any:
            with patch("sys.argv", ["suite", *operands, *options]):
                return suite.main()

        self.assertEqual(exit_code(*narrowing), 0)
        self.assertNotIn("never matched", self.output.getvalue())
        self.assertEqual(exit_code("--full", "--seed=1"), 0)

        self.assertEqual(exit_code("--full"), 1)
        self.assertIn(f"remove it from {file_name}", self.output.getvalue())

        for option in narrowing:
            with self.subTest(option), self.assertRaises(SystemExit):
                exit_code("--full", option)

    def test_controllers(self) -> None:
        self.check_suite(controllers, ["a", "b"], "differences_controllers.yaml", ["--scripts=10", "--steps=1", "--resources=jobs"])

    def test_pods(self) -> None:
        self.check_suite(pods, ["a", "b", "c"], "differences_pods.yaml", ["--pods=1", "--families=views", "--features=dns"])

    def test_gateway(self) -> None:
        self.check_suite(gateway, ["a", "b"], "differences_gateway.yaml", ["--cases=1"])


class DroppedConnectionTest(unittest.TestCase):
    def setUp(self) -> None:
        cluster = {"server": "https://peer.test", "certificate-authority-data": ""}
        config = {"clusters": [{"cluster": cluster}], "users": [{"user": {"token": "unused"}}]}
        with patch("server.subprocess.check_output", return_value=json.dumps(config)), patch("server.ssl.SSLContext"):
            self.server = Server("unused")

        self.clock = self.enterContext(patch("server.time")).monotonic
        self.clock.return_value = 0
        self.connect = self.enterContext(patch("server.Connection"))
        self.success = (200, defaultdict[str, list[str]](list))

    def test_a_dropped_request_fails_the_run(self) -> None:
        self.connect.return_value.read_head.side_effect = [ConnectionResetError(), self.success]

        with self.assertRaisesRegex(RuntimeError, "GET https://peer.test/version null: 0"):
            self.server.require("GET", "/version")

    def test_only_an_idle_connection_is_replaced(self) -> None:
        self.connect.return_value.read_head.return_value = self.success

        for pause, connections in ((0, 1), (MAX_IDLE_SECONDS, 1), (MAX_IDLE_SECONDS, 1), (MAX_IDLE_SECONDS + 1, 2)):
            self.clock.return_value += pause
            self.server.require("GET", "/version")
            self.assertEqual(self.connect.call_count, connections)


class ResultTest(unittest.TestCase):
    def setUp(self) -> None:
        self.runner = Runner([], 0, AcceptedDifferences(DOCUMENT, "1.36"))
        self.runner.codes[200] = 1
        self.runner.accepted.is_intended("Pod", "object respelled")
        self.output = io.StringIO()

    def exit_code(self, *options: str) -> int:
        with redirect_stdout(self.output):
            return conclude(self.runner, parse_arguments(["peer", "raftsman", *options]))

    def test_an_unmatched_pattern_fails_only_a_full_run(self) -> None:
        self.assertEqual(self.exit_code(), 0)
        self.assertEqual(self.exit_code("--full", "--seed=1"), 0)
        self.assertEqual(self.exit_code("--full"), 1)
        self.assertIn("null-replicas$ (replicas)", self.output.getvalue())

    def test_a_full_run_passes_once_every_pattern_has_matched(self) -> None:
        self.runner.accepted.is_known("Job", "null-replicas")
        self.assertEqual(self.exit_code("--full"), 0)

    def test_a_new_difference_fails(self) -> None:
        self.runner.findings["group"] = {}
        self.assertEqual(self.exit_code(), 1)

    def test_a_run_without_requests_fails(self) -> None:
        self.runner.codes.clear()
        self.assertEqual(self.exit_code(), 1)

    def test_a_full_run_cannot_be_narrowed(self) -> None:
        self.assertEqual(parse_arguments(["peer", "raftsman", "--full"]).requests, FULL_RUN_REQUESTS)

        for option in ("--kinds=Pod", "--requests=1", "--strict", "--manifests=a", "--replay=a", "--cases=a"):
            with self.subTest(option), redirect_stderr(self.output), self.assertRaises(SystemExit):
                parse_arguments(["peer", "raftsman", "--full", option])
