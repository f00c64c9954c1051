"""The rendered Helm chart. tests/kubernetes installs it."""

import json
import re
import shutil
import subprocess
import tomllib
from functools import cache

import msgspec
import pytest
import yaml

from croncord.__main__ import main
from croncord.config.loading import load_settings
from croncord.config.settings import Settings
from tests import ROOT
from tests.support.prerequisites import needs

pytestmark = [pytest.mark.heavy, needs("helm")]
CHART = ROOT / "deploy/helm"


def template(*options, chart=CHART):
    command = ["helm", "template", "croncord", chart, "--namespace", "jobs", *options]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@cache
def rendered(example, *options):
    done = template("--values", CHART / f"examples/{example}.yaml", *options)
    assert done.returncode == 0, done.stderr
    objects = filter(None, yaml.safe_load_all(done.stdout))
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in objects}


def pod_of(objects, name):
    return objects[name]["spec"]["template"]["spec"]


def settings_of(objects, name, tmp_path):
    """Return the settings with which the first pod of a StatefulSet or Deployment starts."""
    kind, _, short = name.partition("/")
    file = tmp_path / "croncord.toml"
    file.write_text(objects[f"ConfigMap/{short}"]["data"]["croncord.toml"])
    variables = {"CRONCORD_NAME": f"{short}-0", "CRONCORD_DATA_DIR": str(tmp_path)}
    if kind == "StatefulSet":
        variables["CRONCORD_PEER"] = objects["ConfigMap/croncord-peers"]["data"]["peers"]
    given = pod_of(objects, name)["containers"][0]["env"]
    variables |= {it["name"]: it["value"] for it in given if it["name"] == "CRONCORD_NO_TLS"}
    return load_settings({}, variables, file)


@pytest.mark.parametrize(
    ("example", "name", "wait", "has_token"),
    [
        ("single-member", "StatefulSet/croncord", 300, False),
        ("production", "StatefulSet/croncord", 300, False),
        ("production", "Deployment/croncord-worker-general", 300, False),
        ("production", "Deployment/croncord-worker-reports", 3600, True),
    ],
)
def test_each_node_gets_valid_settings_their_files_and_time_to_stop(
    example, name, wait, has_token, tmp_path
):
    objects = rendered(example)
    settings, pod = settings_of(objects, name, tmp_path), pod_of(objects, name)
    assert (settings.shutdown_wait_seconds, pod["terminationGracePeriodSeconds"]) == (
        wait,
        wait + 45,
    )
    assert pod["automountServiceAccountToken"] is has_token
    mounts = {it["mountPath"] for it in pod["containers"][0]["volumeMounts"]}
    files = [it for it in map(str, msgspec.structs.astuple(settings)) if it.startswith("/run/")]
    assert files
    assert {it.rpartition("/")[0] for it in files} <= mounts


def test_values_reach_the_settings(tmp_path):
    objects = rendered("production")
    member = settings_of(objects, "StatefulSet/croncord", tmp_path)
    assert (member.run_jobs, member.output_bytes) == (False, 30_000_000_000)
    assert member.public_url == "https://cron.example.com"
    assert member.http_url == "https://croncord-0.croncord-members.jobs.svc.cluster.local:8470"
    worker = settings_of(objects, "Deployment/croncord-worker-reports", tmp_path)
    assert (worker.labels, worker.log_format) == ({"team": "finance", "pool": "reports"}, "json")
    assert "replicas" not in objects["Deployment/croncord-worker-reports"]["spec"]


def test_disabled_tls_is_not_implied_by_the_address(tmp_path):
    objects = rendered("single-member", "--set", "tls.enabled=false")
    member = settings_of(objects, "StatefulSet/croncord", tmp_path)
    assert (member.no_tls, member.has_certificate) == (True, False)


def test_a_setting_keeps_its_special_characters():
    text = 'a "b" \\ <c> # é\nsecret_file = "x"'
    objects = rendered("single-member", "--set-json", f"settings.oidc_name={json.dumps(text)}")
    assert (
        tomllib.loads(objects["ConfigMap/croncord"]["data"]["croncord.toml"])["oidc_name"] == text
    )


def test_a_worker_mounts_no_secret_but_its_token():
    volumes = pod_of(rendered("production"), "Deployment/croncord-worker-general")["volumes"]
    assert [it["secret"]["secretName"] for it in volumes if "secret" in it] == [
        "croncord-worker-token"
    ]


def test_scaling_changes_no_pod_and_deletes_no_volume():
    three, five = rendered("production"), rendered("production", "--set", "members.replicas=5")
    for name in ("StatefulSet/croncord", "Deployment/croncord-worker-general"):
        assert three[name]["spec"]["template"] == five[name]["spec"]["template"]
    assert "persistentVolumeClaimRetentionPolicy" not in five["StatefulSet/croncord"]["spec"]


def test_the_hook_needs_no_cluster_and_no_secret_unless_members_leave(monkeypatch, capsys):
    objects = rendered("production")
    command = pod_of(objects, "Job/croncord-scale-down")["containers"][0]["command"]
    monkeypatch.setenv("CRONCORD_PEER", objects["ConfigMap/croncord-peers"]["data"]["peers"])
    assert main(command[1:]) == 0
    assert "No member leaves" in capsys.readouterr().out


def test_the_hook_has_the_members_labels_and_annotations_unless_it_overrides_them():
    of_members = {"team": "a", "inject": "true", "app.kubernetes.io/component": "member"}
    values = [
        f"--set-json={owner}.{kind}={json.dumps(value)}"
        for owner, value in (("members", of_members), ("hook", {"inject": "false"}))
        for kind in ("podLabels", "podAnnotations")
    ]
    objects = rendered("production", *values)
    hook = objects["Job/croncord-scale-down"]["spec"]["template"]["metadata"]
    member = objects["StatefulSet/croncord"]["spec"]["template"]["metadata"]
    assert hook["labels"]["app.kubernetes.io/component"] == "scale-down"
    for kind in ("labels", "annotations"):
        assert (hook[kind]["team"], hook[kind]["inject"]) == ("a", "false")
        assert member[kind]["inject"] == "true"


def test_the_upgrade_hook_does_not_ask_for_the_sidecars_of_the_members():
    given = {"linkerd.io/inject": "enabled", "sidecar.istio.io/inject": "false"}
    objects = rendered("production", f"--set-json=members.podAnnotations={json.dumps(given)}")
    hook = objects["Job/croncord-scale-down"]["spec"]["template"]["metadata"]
    assert hook["annotations"] == {"sidecar.istio.io/inject": "false"}


def test_the_values_of_the_previous_chart_are_enough():
    """`helm upgrade --reuse-values` does not add new defaults."""
    assert rendered("production", "--set", "hook=null") == rendered("production")


def test_the_ingress_accepts_large_requests():
    annotations = rendered("production")["Ingress/croncord"]["metadata"]["annotations"]
    assert annotations["nginx.ingress.kubernetes.io/proxy-body-size"] == "64m"


def test_the_maintenance_container_has_the_member_s_files_and_ends_by_default():
    pod = pod_of(rendered("production"), "StatefulSet/croncord")
    (maintenance,), (node,) = pod["initContainers"], pod["containers"]
    for field in ("image", "env", "volumeMounts", "securityContext", "resources"):
        assert maintenance[field] == node[field]
    assert subprocess.check_output(maintenance["command"]) == b""


def test_openshift_can_choose_the_ids():
    ids = {"runAsUser", "runAsGroup", "fsGroup"}
    objects = rendered("production", *(f"--set=podSecurityContext.{it}=null" for it in ids))
    assert not ids & set(pod_of(objects, "StatefulSet/croncord")["securityContext"])


VOLUMES = {"PersistentVolumeClaim/": {"items": []}}
INSTALLED = VOLUMES | {
    "PersistentVolumeClaim/data-croncord-0": {"kind": "PersistentVolumeClaim"},
    "Secret/croncord-cluster-secret": {"data": {"secret": "c2VjcmV0"}},
    "Secret/croncord-ca": {"data": {"tls.crt": "Y2E="}},
}
PEERS = {"clusterSecret": "croncord-cluster-secret", "acceptSecret": "", "tlsMode": "require"}
OF_0_7 = INSTALLED | {"ConfigMap/croncord-peers": {"data": PEERS}}
OWN_SECRETS = "clusterSecret.existingSecret=a,tls.existingSecret=b"


def rendered_in(cluster, values, directory):
    """Render the chart as if `lookup` found the objects of `cluster`."""
    chart = shutil.copytree(CHART, directory)
    found = rf'(get (fromJson `{json.dumps(cluster)}`) (printf "%s/%s" \1 \2) | default dict)'
    for path in (chart / "templates").iterdir():
        call = r'lookup "[^"]+" ("\w+") \S+ (""|[$\w.]+|\([^()]*\))'
        path.write_text(re.sub(call, found, path.read_text()))
    done = template("--set", f"image=croncord,{values}", chart=chart)
    assert done.returncode == 0, done.stderr
    objects = filter(None, yaml.safe_load_all(done.stdout))
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in objects}


def runners(objects):
    """Return what runs jobs: `members`, and the names of the pools."""
    settings = tomllib.loads(objects["ConfigMap/croncord"]["data"]["croncord.toml"])
    prefix = "Deployment/croncord-worker-"
    pools = {it.removeprefix(prefix) for it in objects if it.startswith(prefix)}
    assert ("worker_token_file" in settings) == bool(pools)
    return pools | ({"members"} if settings.get("run_jobs", True) else set())


@pytest.mark.parametrize(
    ("cluster", "values", "expected"),
    [
        (VOLUMES, "", {"default"}),
        (VOLUMES, "workers.batch.replicas=1", {"batch"}),
        (VOLUMES, "members.settings.run_jobs=true", {"members"}),
        (VOLUMES, "settings.run_jobs=true", {"members"}),
        (OF_0_7, "", {"members"}),
        (OF_0_7, "workers.batch.replicas=1", {"members", "batch"}),
        (OF_0_7, "members.settings.run_jobs=false", set()),
        (INSTALLED, "", {"members"}),
        (INSTALLED | {"Secret/croncord-worker-token": {"data": {"token": ""}}}, "", {"default"}),
        ({}, OWN_SECRETS, {"members"}),
        ({}, f"{OWN_SECRETS},workerToken.existingSecret=c", {"default"}),
    ],
)
def test_workers_run_the_jobs_of_a_new_release_and_no_upgrade_moves_jobs(
    cluster, values, expected, tmp_path
):
    objects = rendered_in(cluster, values, tmp_path / "first")
    assert runners(objects) == expected
    if cluster:
        peers = objects["ConfigMap/croncord-peers"]["data"] | {"peers": ""}
        later = INSTALLED | {"ConfigMap/croncord-peers": {"data": peers}}
        assert runners(rendered_in(later, values, tmp_path / "second")) == expected


def test_no_secret_is_generated_without_access_to_the_cluster():
    error = template("--set", "image=croncord").stderr
    assert "clusterSecret.existingSecret, tls.existingSecret, workerToken.existingSecret" in error


@pytest.mark.parametrize(
    ("running", "wanted", "is_refused"),
    [
        ("croncord:0.6.0", "croncord:0.8.0", True),
        ("croncord:v0.5.0-1@sha256:ab12", "croncord:latest", True),
        ("croncord:0.6.0", "croncord:0.7.0", False),
        ("croncord:0.7.0", "croncord:0.8.0", False),
        ("croncord:0.10.0", "croncord:0.11.0", False),
        ("croncord:latest", "croncord:0.8.0", False),
    ],
)
def test_a_rollout_that_would_stop_at_its_first_member_is_refused(
    running, wanted, is_refused, tmp_path
):
    chart = shutil.copytree(CHART, tmp_path / "chart")
    checks = chart / "templates/checks.yaml"
    live = json.dumps({"spec": {"template": {"spec": {"containers": [{"image": running}]}}}})
    lookup = 'lookup "apps/v1" "StatefulSet" $namespace $name'
    checks.write_text(checks.read_text().replace(lookup, f"fromJson `{live}`"))
    values = CHART / "examples/production.yaml"
    done = template("--values", values, "--set", f"image={wanted}", chart=chart)
    assert (done.returncode != 0) == is_refused, done.stderr
    assert ("kubectl --namespace jobs delete statefulset croncord " in done.stderr) == is_refused


@pytest.mark.parametrize(
    ("value", "named"),
    [
        ("image=", "image"),
        ("replicas=5", "replicas"),
        ("members.replica=5", "replica"),
        ("members.replicas=0", "replicas"),
        ("members.replicas=2", "replicas"),
        ("workers.general.imag=x", "imag"),
        ("shutdownWaitSeconds=-1", "shutdownWaitSeconds"),
        ("settings.secret_file=/tmp/other", "secret_file"),
        ("members.env[0].name=CRONCORD_DATA_DIR", "env"),
        ("ingress.host=", "host"),
        ("podSecurityContext.fsGroupChangePolicy=Always", "OnRootMismatch"),
    ],
)
def test_typos_and_unsafe_values_are_rejected(value, named):
    done = template("--values", CHART / "examples/production.yaml", "--set", value)
    assert done.returncode != 0
    assert named in done.stderr


def test_the_schema_excludes_only_real_settings():
    schema = json.loads((CHART / "values.schema.json").read_text())
    excluded = schema["definitions"]["settings"]["propertyNames"]["not"]["enum"]
    assert set(excluded) <= set(Settings.__struct_fields__)
