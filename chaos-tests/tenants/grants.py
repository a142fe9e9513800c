"""Steps for what a tenant gets only from an administrator: built-in volumes, others' volumes and high priorities."""

from api import collection
from bystander import pod
from generator import claim
from lab import Lab

CLASS_ANNOTATION = "volume.beta.kubernetes.io/storage-class"


def volumes(lab: Lab) -> None:
    path = collection(lab.tenant.user, "persistentvolumeclaims")

    for annotations in [{}, {CLASS_ANNOTATION: "disks"}]:
        response = lab.tenant.create(path, "local", {"metadata": {"annotations": annotations}, **claim("local-path")})
        assert response.code == 403 and "exceeded quota" in response.text, response

    # The controller tries to give this one the default class.
    classless = {"metadata": {"annotations": {CLASS_ANNOTATION: "disks"}}, **claim("")}
    del classless["spec"]["storageClassName"]
    lab.tenant.create(path, "classless", classless).json()

    source = {"csi": {"driver": "absent.test", "volumeHandle": "gold"}}
    spec = {"storageClassName": "gold", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Ti"}, **source}
    lab.admin.create("/api/v1/persistentvolumes", "gold", {"spec": spec}).json()

    declared = {"metadata": {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}, **claim("disks")}
    declared["spec"]["volumeName"] = "gold"
    lab.tenant.create(path, "declared", declared).json()

    lab.await_text(collection(lab.tenant.user, "events"), "VolumeMismatch")
    assert "storageClassName" not in lab.tenant.get(f"{path}/classless")["spec"]


def priority(lab: Lab) -> None:
    lab.admin.create("/apis/scheduling.k8s.io/v1/priorityclasses", "high", {"value": 1000}).json()
    path = collection(lab.tenant.user, "pods") + "?dryRun=All"
    body = pod("high")
    body["spec"]["priorityClassName"] = "high"

    response = lab.tenant.create(path, "high", body)
    assert response.code == 403 and "outranks" in response.text, response

    scope = {"scopeName": "PriorityClass", "operator": "In", "values": ["high"]}
    quota = {"spec": {"hard": {"pods": "1"}, "scopeSelector": {"matchExpressions": [scope]}}}
    lab.admin.create(collection(lab.tenant.user, "resourcequotas"), "high", quota).json()
    lab.tenant.create(path, "high", body).json()
