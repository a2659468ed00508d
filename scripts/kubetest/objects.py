"""Nodes and Deployments with the sizes that they typically have in production."""

import hashlib

IMAGES_PER_NODE = 25
VARIABLES_PER_POD = 3
CHECKSUMS_PER_POD = 24
READY_STATUS = '.status.conditions.[] | select(.type == "Ready") | .status'
# Makes a node ready again after its lease has expired. It replaces kwok's default stages, which rewrite each node every
# 20 s although the lease is its heartbeat.
NODE_STAGE: dict[str, object] = {
    "apiVersion": "kwok.x-k8s.io/v1alpha1",
    "kind": "Stage",
    "metadata": {"name": "node-ready"},
    "spec": {
        "resourceRef": {"apiGroup": "v1", "kind": "Node"},
        "selector": {"matchExpressions": [{"key": READY_STATUS, "operator": "NotIn", "values": ["True"]}]},
        "next": {"statusTemplate": 'conditions: [{type: Ready, status: "True", reason: KubeletReady}]'},
    },
}


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def node(number: int) -> object:
    name = f"node-{number:05}"
    resources = {"cpu": "64", "memory": "256Gi", "ephemeral-storage": "500Gi", "pods": "110"}
    repositories = [f"registry.example/platform/service-{image}" for image in range(IMAGES_PER_NODE)]
    labels = {
        "kubernetes.io/hostname": name,
        "kubernetes.io/os": "linux",
        "kubernetes.io/arch": "amd64",
        "node.kubernetes.io/instance-type": "standard-64",
        "topology.kubernetes.io/region": "region-1",
        "topology.kubernetes.io/zone": f"zone-{number % 3}",
    }
    images = [{"names": [f"{r}@sha256:{digest(r)}", f"{r}:1.0"], "sizeBytes": 100 << 20} for r in repositories]
    states = {"MemoryPressure": "False", "DiskPressure": "False", "PIDPressure": "False", "Ready": "True"}
    conditions = [{"type": kind, "status": status, "reason": "Simulated"} for kind, status in states.items()]
    return {
        "metadata": {"name": name, "labels": labels},
        "status": {"capacity": resources, "allocatable": resources, "images": images, "conditions": conditions},
    }


def release(name: str, version: int) -> dict[str, object]:
    """Returns the part of a pod template that a rollout changes."""
    return {
        "metadata": {"labels": {"version": str(version)}},
        "spec": {"containers": [{"name": "server", "image": f"registry.example/{name}:{version}"}]},
    }


def deployment(name: str, replicas: int) -> object:
    container = {
        "name": "server",
        "image": f"registry.example/{name}:1",
        "args": ["--listen=:8080", "--config=/etc/service/config.yaml"],
        "ports": [{"name": "http", "containerPort": 8080}],
        "env": [{"name": f"SETTING_{n}", "value": digest(f"{name}/{n}")} for n in range(VARIABLES_PER_POD)],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
        "readinessProbe": {"httpGet": {"path": "/healthz", "port": 8080}},
    }
    # kube-apiserver's CPU time grows with the number of fields, so one annotation supplies the rest of a pod's size.
    checksums = ",".join(digest(f"{name}/file-{n}") for n in range(CHECKSUMS_PER_POD))
    metadata = {"labels": {"app": name, "version": "1"}, "annotations": {"example.com/checksums": checksums}}
    template = {"metadata": metadata, "spec": {"containers": [container]}}
    selector = {"matchLabels": {"app": name}}
    return {"metadata": {"name": name}, "spec": {"replicas": replicas, "selector": selector, "template": template}}
