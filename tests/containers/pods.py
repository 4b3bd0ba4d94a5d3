"""pods.py STATEFUL_SET NODE_DIR...: prints the pods and claims of the StatefulSet for `podman kube play`.

podman 4.3 knows no StatefulSet, mounts secrets without decoding them, and ignores `fsGroup` on them.
So this does the controller's part, and mounts each NODE_DIR as the kubelet would mount its secret.
"""

import copy
import os
import sys
from pathlib import Path

import yaml


def resource(kind, name, spec, **metadata):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec}


def mount_secrets(spec, directories):
    for volume, directory in zip(spec["volumes"], directories, strict=True):
        mode = volume.pop("secret")["defaultMode"]
        volume["hostPath"] = {"path": str(directory.resolve()), "type": "Directory"}
        directory.chmod(0o755)
        for file in directory.iterdir():
            os.chown(file, 0, spec["securityContext"]["fsGroup"])
            file.chmod(mode | 0o440)


def replica(name, spec, claims):
    spec = copy.deepcopy(spec)
    for claim in claims:
        volume = claim["metadata"]["name"]
        yield resource("PersistentVolumeClaim", f"{volume}-{name}", claim["spec"])
        spec["volumes"].append({"name": volume, "persistentVolumeClaim": {"claimName": f"{volume}-{name}"}})
    # As in Kubernetes, the init container runs at every start.
    yield resource("Pod", name, spec, annotations={"io.podman.annotations.init.container.type": "always"})


def main(manifest, *directories):
    stateful_set = yaml.safe_load(Path(manifest).read_text())
    spec = stateful_set["spec"]["template"]["spec"]
    mount_secrets(spec, map(Path, directories))
    for container in spec["containers"]:
        # podman would publish them on the host, where two pods collide.
        del container["ports"]
    for number in range(stateful_set["spec"]["replicas"]):
        name = f"{stateful_set['metadata']['name']}-{number}"
        documents = replica(name, spec, stateful_set["spec"]["volumeClaimTemplates"])
        yaml.safe_dump_all(documents, sys.stdout, explicit_start=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
