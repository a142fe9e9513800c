"""Pods that report what their container sees."""

from random import Random

from pod_images import CONFIGS, image_name
from pod_scenario import (
    POD_DIRECTORY,
    Family,
    Object,
    Scenario,
    actor,
    container,
    pod_spec,
    some,
)

REPORT = ["sh", "/test/pod_report.sh"]
MODES = [0o400, 0o440, 0o600, 0o644, 0o755, 0o777, 0]

# The ConfigMap and the Secret named "data" have these keys.
DATA = {"a": "one", "B": "two\nlines\n", "with.dot": "$(A)", "1st": "", ".hidden": "é"}


def base() -> Scenario:
    metadata = {"labels": {"app": "web", "example.com/tier": ""}, "annotations": {"note": 'say "é"\n\tand \\ more\x1b e\u0301 \u00a0'}}
    return Scenario(pod_spec(container("main", REPORT), "Never"), metadata)


def mount(scenario: Scenario, name: str, source: Object, *mounts: Object) -> None:
    scenario.spec["volumes"].append({"name": name} | source)
    for options in mounts or ({},):
        scenario.main["volumeMounts"].append({"name": name, "mountPath": f"/mnt/{name}"} | options)


def items(random: Random) -> list[Object]:
    paths = random.sample(["file", "dir/file", "dir/deeper/file", "./dotted", "double//slash", "with space", "a..b"], 2)
    return [{"key": random.choice(sorted(DATA)), "path": path} | random.choice([{}, {"mode": random.choice(MODES)}]) for path in paths]


def field_ref(path: str) -> Object:
    return {"fieldRef": {"fieldPath": path}}


def resource_ref(random: Random) -> Object:
    resource, divisors = random.choice([("cpu", ["1", "1m"]), ("memory", ["1", "1Mi", "1M"])])
    selector = {"containerName": "main", "resource": f"{random.choice(['requests', 'limits'])}.{resource}"}
    return {"resourceFieldRef": selector | {"divisor": random.choice(divisors)}}


def downward_items(random: Random) -> list[Object]:
    fields = ["name", "namespace", "uid", "labels", "annotations", "labels['app']", "labels['absent']", "annotations['note']"]
    sources = [field_ref(f"metadata.{name}") for name in random.sample(fields, 3)] + [resource_ref(random)]
    return [{"path": f"pod/{index}"} | source for index, source in enumerate(sources)]


def image(random: Random, scenario: Scenario) -> None:
    variant = random.choice(sorted(CONFIGS))
    scenario.main["image"] = image_name(variant)
    if variant.endswith("entrypoint") and random.random() < 0.7:
        del scenario.main["command"]


def arguments(random: Random, scenario: Scenario) -> None:
    words = ["$(A)", "$$(A)", "$$$(A)", "$(ABSENT)", "$(A", "$A", "", "two words", "$(FROM_IMAGE)", "$(HOSTNAME)", "$()", "$"]
    scenario.main["args"] = random.sample(words, 4)
    scenario.main["env"].append({"name": "A", "value": "argument"})


def working_dir(random: Random, scenario: Scenario) -> None:
    scenario.main["workingDir"] = random.choice(["/tmp", "/root", "/new/directory", "/bin", "/image/../etc/", "/mnt/empty/new"])


def terminal(random: Random, scenario: Scenario) -> None:
    scenario.main.update(some(random, {"tty": [True], "stdin": [True]}))


def pod_user(random: Random, scenario: Scenario) -> None:
    options = {"runAsUser": [0, 1000, 2000, 65534], "runAsGroup": [0, 50, 3000], "supplementalGroups": [[7], [60, 5, 5], [0]]}
    context = some(random, options)
    # containerd 1.6 cannot start a sandbox that has a group but no user.
    if "runAsGroup" in context:
        context.setdefault("runAsUser", 0)

    scenario.spec["securityContext"].update(context)


def container_user(random: Random, scenario: Scenario) -> None:
    options = {"runAsUser": [0, 1000, 2001], "runAsGroup": [0, 3001], "runAsNonRoot": [True, False]}
    scenario.main["securityContext"].update(some(random, options))


def fs_group(random: Random, scenario: Scenario) -> None:
    scenario.spec["securityContext"]["fsGroup"] = random.choice([0, 50, 4000])


def privileges(random: Random, scenario: Scenario) -> None:
    names = ["ALL", "NET_ADMIN", "CHOWN", "NET_RAW", "sys_time", "CAP_SYS_PTRACE", "CAP_KILL", "NET_BIND_SERVICE", "UNKNOWN"]
    capabilities = {"add": random.sample(names, random.randint(0, 2)), "drop": random.sample(names, random.randint(0, 2))}

    restricted = some(random, {"capabilities": [capabilities], "allowPrivilegeEscalation": [False, False, True]})
    scenario.main["securityContext"].update({"privileged": True} if random.random() < 0.25 else restricted)


def seccomp(random: Random, scenario: Scenario) -> None:
    for owner in random.sample([scenario.spec, scenario.main], random.randint(1, 2)):
        owner["securityContext"]["seccompProfile"] = {"type": random.choice(["RuntimeDefault", "Unconfined"])}


def read_only_root(_random: Random, scenario: Scenario) -> None:
    scenario.main["securityContext"]["readOnlyRootFilesystem"] = True


def namespaces(random: Random, scenario: Scenario) -> None:
    scenario.spec[random.choice(["hostNetwork", "hostNetwork", "hostPID", "hostIPC", "shareProcessNamespace"])] = True


def sysctls(random: Random, scenario: Scenario) -> None:
    values = {
        "net.ipv4.ip_local_port_range": ["2000 3000"],
        "net/ipv4/ip_unprivileged_port_start": ["80"],
        "net.ipv4.tcp_keepalive_time": ["60"],
        "kernel.shm_rmid_forced": ["1"],
    }
    if not scenario.spec.get("hostNetwork") and not scenario.spec.get("hostIPC"):
        scenario.spec["securityContext"]["sysctls"] = [{"name": name, "value": value} for name, value in some(random, values).items()]


def hostname(random: Random, scenario: Scenario) -> None:
    scenario.spec.update(some(random, {"hostname": ["web", "h" * 63], "subdomain": ["sub"], "setHostnameAsFQDN": [True, False]}))
    if random.random() < 0.3 and not scenario.spec.get("setHostnameAsFQDN") and not scenario.spec.get("hostNetwork"):
        scenario.spec["hostnameOverride"] = "other.example.com"


def host_aliases(random: Random, scenario: Scenario) -> None:
    aliases = [{"ip": "192.0.2.1", "hostnames": ["a", "b.example"]}, {"ip": "2001:db8::1", "hostnames": ["c"]}, {"ip": "192.0.2.2"}]
    scenario.spec["hostAliases"] = random.sample(aliases, random.randint(1, 3))


def dns(random: Random, scenario: Scenario) -> None:
    # With the cluster's own, these exceed the 2,048 characters of a search line.
    long_searches = [".".join([letter * 62] * 4) for letter in "abcdefgh"]
    options = {
        "nameservers": [["192.0.2.53"], ["192.0.2.1", "192.0.2.2", "192.0.2.3"], ["2001:db8::53", "192.0.2.1", "192.0.2.1"]],
        "searches": [["example.com"], ["cluster.local", "a.example.", "a.example"], ["."], long_searches],
        "options": [[{"name": "ndots", "value": "2"}], [{"name": "edns0"}, {"name": "timeout", "value": ""}], [{"name": "ndots"}]],
    }
    policy = random.choice(["ClusterFirst", "ClusterFirstWithHostNet", "Default", "None"])
    required = {"nameservers": ["192.0.2.9"]} if policy == "None" else {}

    scenario.spec["dnsPolicy"] = policy
    scenario.spec["dnsConfig"] = required | some(random, options)


def resources(random: Random, scenario: Scenario) -> None:
    options = {
        "requests": [{"cpu": "1m"}, {"memory": "20Mi"}, {"cpu": "5m", "memory": "33M"}, {"cpu": "0", "memory": "0"}],
        "limits": [{"memory": "100Mi"}, {"cpu": "150m", "memory": "64Mi"}, {"memory": "50000001"}],
    }
    scenario.main["resources"] = some(random, options)


def variables(random: Random, scenario: Scenario) -> None:
    names = ["A", "B", "A", "HOME", "HOSTNAME", "TERM", "with.dot", "KUBERNETES_PORT", "FROM_IMAGE", "1 odd"]
    values = ["", "text", "$(A)-$(B)", "$$(A)", "$(KUBERNETES_SERVICE_PORT)", "a=b\nc", "é", "$(WEB_SERVICE_PORT_HTTP)"]
    scenario.main["env"] += [{"name": name, "value": random.choice(values)} for name in random.sample(names, 5)]


def variable_sources(random: Random, scenario: Scenario) -> None:
    fields = ["metadata.name", "metadata.uid", "metadata.annotations['note']", "spec.nodeName", "spec.serviceAccountName"]
    fields += ["status.podIP", "status.podIPs", "status.hostIP", "status.hostIPs"]
    keys: list[Object] = [{"name": "data", "key": "B"}, {"name": "data", "key": "with.dot"}]
    keys += [{"name": "absent", "key": "a", "optional": True}, {"name": "data", "key": "absent", "optional": random.random() < 0.8}]

    sources = [field_ref(path) for path in random.sample(fields, 3)] + [resource_ref(random), resource_ref(random)]
    sources += [{kind: random.choice(keys)} for kind in ("configMapKeyRef", "secretKeyRef")]
    scenario.main["env"] += [{"name": f"V{index}", "valueFrom": source} for index, source in enumerate(sources)]


def env_from(random: Random, scenario: Scenario) -> None:
    references = [{"name": "data"}, {"name": "data"}, {"name": "absent", "optional": random.random() < 0.7}]
    kinds = random.sample(["configMapRef", "secretRef"], random.randint(1, 2))
    scenario.main["envFrom"] = [{kind: random.choice(references), "prefix": random.choice(["", "P_"])} for kind in kinds]


def service_account(random: Random, scenario: Scenario) -> None:
    scenario.spec["automountServiceAccountToken"] = True
    scenario.spec["enableServiceLinks"] = random.random() < 0.5


def empty_dir(random: Random, scenario: Scenario) -> None:
    source = random.choice([{}, {}, {"medium": "Memory"}, {"medium": "Memory", "sizeLimit": "10Mi"}])
    options: list[Object] = [{}, {}, {"readOnly": True}]
    options += [{"mountPath": "/dev/shm"}, {"mountPath": "mnt/relative/"}]
    mount(scenario, "empty", {"emptyDir": source}, random.choice(options))


def sub_paths(random: Random, scenario: Scenario) -> None:
    paths = [{"subPath": "a"}, {"subPath": "a/b/c"}, {"subPath": "./a/"}, {"subPathExpr": "$(SUB)/x"}, {"subPathExpr": "$(UNSET)"}]
    paths += [{"subPathExpr": "x$(EMPTY)"}]

    scenario.main["env"] += [{"name": "SUB", "value": "expanded"}, {"name": "EMPTY", "value": ""}]
    source = {"emptyDir": random.choice([{}, {"medium": "Memory"}])}
    mount(scenario, "whole", source, {}, {"mountPath": "/mnt/part"} | random.choice(paths))


def keys_volume(random: Random, scenario: Scenario) -> None:
    kind, name_field = random.choice([("configMap", "name"), ("secret", "secretName")])
    source = {name_field: "data"} | some(random, {"defaultMode": MODES, "items": [items(random)], "optional": [True]})
    if source.get("optional") and random.random() < 0.5:
        source[name_field] = "absent"

    single_key = {"subPath": "a", "mountPath": random.choice(["/mnt/key", "/etc/hosts", "/etc/resolv.conf"])}
    has_all_keys = "items" not in source and source[name_field] == "data"
    mount(scenario, "keys", {kind: source}, single_key if has_all_keys and random.random() < 0.5 else {})


def downward_api(random: Random, scenario: Scenario) -> None:
    mount(scenario, "downward", {"downwardAPI": {"items": downward_items(random), "defaultMode": random.choice(MODES)}})


def projected(random: Random, scenario: Scenario) -> None:
    sources = [
        {"configMap": {"name": "data", "items": items(random)}},
        {"secret": {"name": "data"}},
        {"downwardAPI": {"items": downward_items(random)}},
        {"serviceAccountToken": {"path": "token"}},
    ]
    mount(scenario, "projected", {"projected": {"sources": random.sample(sources, 2), "defaultMode": random.choice(MODES)}})


def host_path(random: Random, scenario: Scenario) -> None:
    path, kind = random.choice([("new", ""), ("new/deeper", "DirectoryOrCreate"), ("new", "FileOrCreate"), ("test", "Directory")])
    options: Object = random.choice([{}, {"readOnly": True}])
    mount(scenario, "host", {"hostPath": {"path": f"{POD_DIRECTORY}/{path}", "type": kind}}, options)


def volume_group(_random: Random, scenario: Scenario) -> None:
    """The claim's PersistentVolume has the annotation `pv.beta.kubernetes.io/gid`."""
    mount(scenario, "claim", {"persistentVolumeClaim": {"claimName": "grouped"}})


def message_path(random: Random, scenario: Scenario) -> None:
    scenario.main["terminationMessagePath"] = random.choice(["/mnt/message", "/mnt/empty/message", "/tmp/message"])


def from_hook(_random: Random, scenario: Scenario) -> None:
    """The report comes from a process that joins the running container, as exec probes and `kubectl exec` do."""
    scenario.main["command"] = actor("main", "main", "0")
    scenario.main["lifecycle"] = {"postStart": {"exec": {"command": REPORT}}}
    scenario.main.pop("args", None)


VIEWS = Family(
    base,
    [
        image, arguments, working_dir, terminal, pod_user, container_user, fs_group, privileges, seccomp, read_only_root,
        namespaces, sysctls, hostname, host_aliases, dns, resources, variables, variable_sources, env_from, service_account,
        empty_dir, sub_paths, keys_volume, downward_api, projected, host_path, volume_group, message_path, from_hook,
    ],
    features_per_pod=7,
)
