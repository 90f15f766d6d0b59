"""Usage: upgrades.py ROOT SERVERS RELEASED_COMMIT...

Upgrades the released charts with Helm 3 and 4, on a real API server with the controllers of stateful sets and
disruption budgets. No container runs: this script reports the pods' states, as a kubelet would. It must run in a
network namespace of its own, and writes to the current directory.
"""

import contextlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path

import yaml

ROOT, SERVERS = Path(sys.argv[1]), Path(sys.argv[2])
CHART = ROOT / "broker/packaging/helm"
HELM_3, HELM_4 = SERVERS / "kubernetes/bin/helm", SERVERS / "container-tools/bin/helm"
# The only fields of a stateful set that an update may change.
MUTABLE = {
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
}
os.environ.update(
    PATH=f"{SERVERS}/kubernetes/bin:{os.environ['PATH']}",
    KUBECONFIG=os.path.abspath("kubeconfig"),
    KUBECACHEDIR=os.path.abspath("kubecache"),
)


def run(*words, stdin=None):
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=120)
    if done.returncode:
        raise RuntimeError(f"{words}: {done.stderr}")
    return done.stdout


def kubectl(line, *words, stdin=None):
    return run("kubectl", *line.split(), *words, stdin=stdin)


def get(what):
    return json.loads(kubectl(f"get {what} --output json"))


def until(check):
    deadline, error = time.monotonic() + 90, None
    while time.monotonic() < deadline:
        try:
            if check():
                return
        except RuntimeError as failure:
            error = failure
        time.sleep(0.2)
    raise TimeoutError(error)


@contextlib.contextmanager
def process(words, output):
    with subprocess.Popen(words, stdout=output, stderr=subprocess.STDOUT, text=True) as child:
        try:
            yield child
        finally:
            child.kill()


def start_control_plane(stack):
    def start(line):
        stack.enter_context(process(line.split(), stack.enter_context(open(line.split()[0] + ".log", "w"))))

    run("openssl", "genrsa", "-out", "accounts.key", "2048")
    Path("tokens").write_text("test,admin,1,system:masters\n")
    kubectl("config set-cluster test --server https://127.0.0.1:6443 --certificate-authority api/apiserver.crt")
    kubectl("config set-credentials test --token test")
    kubectl("config set-context test --cluster test --user test")
    kubectl("config use-context test")
    start(
        "etcd --data-dir etcd --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 "
        "--listen-peer-urls http://127.0.0.1:2380 --initial-advertise-peer-urls http://127.0.0.1:2380 "
        "--initial-cluster default=http://127.0.0.1:2380"
    )
    start(
        "kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir api --bind-address 127.0.0.1 "
        "--advertise-address 192.0.2.1 --token-auth-file tokens --service-cluster-ip-range 10.0.0.0/24 "
        "--service-account-issuer test --service-account-key-file accounts.key "
        "--service-account-signing-key-file accounts.key"
    )
    until(lambda: kubectl("get --raw /readyz"))
    start(
        "kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 "
        "--controllers statefulset,disruption,serviceaccount"
    )
    until(lambda: get("serviceaccount default"))


def released_charts():
    for commit in sys.argv[3:]:
        if run("git", "-C", ROOT, "ls-tree", commit, "broker/packaging/helm"):
            archive = os.path.abspath(f"{commit}.tgz")
            tree = f"{commit}:broker/packaging/helm"
            run("git", "-C", ROOT, "archive", "--prefix=odeon/", f"--output={archive}", tree)
            yield archive


def render(chart, values):
    text = run(HELM_4, "template", "odeon", chart, "--kube-version=1.33.0", f"--set=image=a,secret=s,{values}")
    return {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(text) if one}


def check_unchanged(released):
    """New broker settings must be opt-in: a release's own `config` may conflict with one, and stop its nodes."""

    def fixed(chart, values):
        spec = render(chart, values)["StatefulSet", "odeon"]["spec"]
        settings = [one for one in spec["template"]["spec"]["containers"][0]["env"] if one["name"].startswith("KAFKA_")]
        return {key: value for key, value in spec.items() if key not in MUTABLE}, settings

    for values in ["replicas=3", "tlsSecret=tls,storage.className=fast,storage.size=1Ti"]:
        old, new = fixed(released, values), fixed(CHART, values)
        assert old == new, f"{released} has {old}, but the chart has {new}"


def check_values():
    def account(values):
        objects = render(CHART, values)
        created = {
            name: one["metadata"]["annotations"] for (kind, name), one in objects.items() if kind == "ServiceAccount"
        }
        return objects["StatefulSet", "odeon"]["spec"]["template"]["spec"].get("serviceAccountName"), created

    def ports(values):
        return {port["port"] for port in render(CHART, values)["Service", "odeon"]["spec"]["ports"]}

    assert account("replicas=3") == (None, {})
    assert account("serviceAccount.name=own") == ("own", {})
    assert account("serviceAccount.create=true,serviceAccount.annotations.role=r") == (
        "odeon",
        {"odeon": {"role": "r"}},
    )
    assert ports("replicas=3") == {9092, 9644}
    assert ports("tlsSecret=tls,registry.enabled=true,connectRest.enabled=true") == {9092, 9644, 8081, 8083}
    assert "0.0.0.0" not in str(render(CHART, "tlsSecret=tls,registry.enabled=true,connectRest.enabled=true"))
    first, grown = (
        render(CHART, values)["StatefulSet", "odeon"]
        for values in ["storage.size=20Gi", "storage.size=1Ti,storage.initialSize=20Gi"]
    )
    assert grown["spec"] == first["spec"] and grown["metadata"]["annotations"] == {"odeon/storage-size": "1Ti"}
    try:
        render(CHART, "connectRest.enabled=true")
    except RuntimeError as error:
        assert "needs tlsSecret" in str(error), error
    else:
        raise AssertionError("Connect's REST API is open without a login")


class Release:
    def __init__(self, helm, name, chart, *options: str):
        self.program, self.name = helm, name
        self.helm("install", chart, "--set=image=first,secret=s", *options)
        for index in range(3):
            self.start(f"{name}-{index}")
        self.wait_for_budget(3)

    def helm(self, command, *words):
        """Returns when the controller has acted on the change."""
        run(self.program, command, self.name, *words)

        def is_observed():
            state = get(f"statefulset {self.name}")
            return state["status"].get("observedGeneration") == state["metadata"]["generation"]

        until(is_observed)

    def pods(self):
        return get(f"pods --selector app.kubernetes.io/instance={self.name}")["items"]

    def running(self):
        """The image of each pod that is ready and is not being stopped."""
        return {
            pod["metadata"]["name"]: pod["spec"]["containers"][0]["image"]
            for pod in self.pods()
            if "deletionTimestamp" not in pod["metadata"]
            and any(one["type"] == "Ready" and one["status"] == "True" for one in pod["status"].get("conditions", []))
        }

    def stopping(self):
        return [pod["metadata"]["name"] for pod in self.pods() if "deletionTimestamp" in pod["metadata"]]

    def wait_for_budget(self, healthy):
        def is_current():
            status = get(f"poddisruptionbudget {self.name}")["status"]
            return status["currentHealthy"] == healthy and not status.get("disruptedPods")

        until(is_current)

    def report(self, pod, ready):
        status = {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]}}
        kubectl(f"patch pod {pod} --subresource status --patch", json.dumps(status))

    def start(self, pod, ready=True):
        binding = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": pod}, "target": {"name": "machine"}}
        until(
            lambda: kubectl(
                f"create --raw /api/v1/namespaces/default/pods/{pod}/binding -f -", stdin=json.dumps(binding)
            )
        )
        self.report(pod, ready)

    def roll_out(self, becomes_ready=True):
        """Runs rollout.sh, and returns the indexes of the pods that it replaced. At most one pod may ever be down."""
        replaced = []
        with process(["timeout", "150", CHART / "rollout.sh", self.name], subprocess.PIPE) as script:
            for line in script.stdout:
                assert len(self.running()) >= 2, line
                # The script reports its progress after it has tried to evict every outdated pod.
                for pod in self.stopping() if "waiting for" in line else []:
                    self.wait_for_budget(2)
                    kubectl(f"delete pod {pod} --force --grace-period 0")
                    self.start(pod, becomes_ready)
                    replaced.append(int(pod[-1]))
                    if not becomes_ready:
                        script.terminate()
                        script.wait()
            assert script.wait() == 0 or not becomes_ready, line
        return replaced


def check_upgrade(helm, name, released):
    release = Release(helm, name, released)
    release.report(f"{name}-0", ready=False)
    release.wait_for_budget(2)
    release.helm("upgrade", CHART, "--reuse-values", "--set=image=second")
    assert not release.stopping(), "the upgrade stopped a pod while another was down"
    replaced = release.roll_out()
    assert replaced[0] == 0 and sorted(replaced) == [0, 1, 2], replaced
    assert list(release.running().values()) == ["second"] * 3

    release.wait_for_budget(3)
    release.helm("upgrade", CHART, "--set=image=broken,secret=s")
    broken = release.roll_out(becomes_ready=False)
    release.helm("rollback")
    assert not release.stopping(), "the rollback stopped a pod while another was down"
    assert release.roll_out() == broken and len(broken) == 1, broken
    assert list(release.running().values()) == ["second"] * 3

    # Shows that this test notices the fault which the default avoids.
    release.report(f"{name}-0", ready=False)
    release.helm("upgrade", CHART, "--set=image=third,secret=s,rollingUpdate=true")
    assert release.stopping() == [f"{name}-2"]
    print(f"{name}: {Path(released).stem} was upgraded and rolled back with at most one pod down", flush=True)


def check_growth(helm: Path, name: str, released: str) -> None:
    """No storage driver runs, so this reports the claims' capacities."""
    claims = [f"data-{name}-{index}" for index in range(3)]

    def report(capacity: str) -> None:
        status = json.dumps({"status": {"phase": "Bound", "capacity": {"storage": capacity}}})
        for claim in claims:
            kubectl(f"patch pvc {claim} --subresource status --patch", status)

    def requests() -> set[str]:
        return {get(f"pvc {claim}")["spec"]["resources"]["requests"]["storage"] for claim in claims}

    kind = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass"}
    kubectl("create -f -", stdin=json.dumps({**kind, "metadata": {"name": name}, "provisioner": "test"}))
    release = Release(helm, name, released, f"--set=storage.className={name}")
    report("20Gi")
    release.helm("upgrade", CHART, "--reuse-values", "--set=storage.size=1Ti")
    failed = subprocess.run([CHART / "rollout.sh", name], capture_output=True, text=True, timeout=60)
    assert failed.returncode == 1 and "set storage.size=20Gi" in failed.stderr, failed
    release.helm("upgrade", CHART, "--reuse-values", "--set=storage.size=20Gi")
    release.roll_out()

    kubectl(f"patch storageclass {name} --patch", '{"allowVolumeExpansion": true}')
    release.helm("upgrade", CHART, "--reuse-values", "--set=storage.size=1Ti")
    with process([CHART / "rollout.sh", name], subprocess.DEVNULL) as script:
        until(lambda: requests() == {"1Ti"})
        assert script.poll() is None, "the script did not wait for the volumes"
        report("1Ti")
        assert script.wait(60) == 0
    for change in [["rollback"], ["upgrade", CHART, "--reuse-values", "--set=storage.size=900Gi"]]:
        release.helm(*change)
        assert release.roll_out() == [] and requests() == {"1Ti"}
    print(f"{name}: the volumes grew without a restart, and did not shrink", flush=True)


def main():
    charts = list(released_charts())
    assert charts, "no released commit has a chart"
    check_values()
    with contextlib.ExitStack() as stack:
        start_control_plane(stack)
        for number, released in enumerate(charts):
            check_unchanged(released)
            check_upgrade(HELM_3, f"helm3-{number}", released)
            check_upgrade(HELM_4, f"helm4-{number}", released)
        check_growth(HELM_3, "growth3", charts[-1])
        check_growth(HELM_4, "growth4", charts[-1])


main()
