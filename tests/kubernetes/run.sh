#!/usr/bin/env bash
# Tests the Helm chart and the container image on a throwaway Kubernetes cluster. Needs root.
#
#   tests/kubernetes/run.sh [FILE or NODE_ID...] [pytest options]
#
# Paths are relative to the top of the repository. Without one, the whole suite runs.
#
# CRONCORD_TEST_KUBERNETES  a program that is called as `PROGRAM IMAGE.tar COMMAND...`. It starts a cluster that has the
#                           image, runs the command on the cluster's only node with KUBECONFIG set, and deletes the
#                           cluster. The cluster needs DNS and 16 volumes of 10 GiB, but no kube-proxy.
#                           Default: tests/testbed/with-kubernetes.sh.
#
# CRONCORD_TEST_IMAGES, _BUILDER, _PACKAGE and _PYTHON are those of tests/containers/run.sh. The builder must be
# Podman, which names the image localhost/croncord.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/testbed/common.sh
need_python
need curl
need_from_conda helm:kubernetes-helm=4.2 kubectl:kubernetes-client=1.34 vault:vault=2.0
provide_images
exec "${CRONCORD_TEST_KUBERNETES:-$TESTBED/with-kubernetes.sh}" "$CRONCORD_TEST_IMAGES/croncord.tar" \
  env CRONCORD_TEST_IN_KUBERNETES=1 "$PYTHON_FOR_TESTS" -m pytest -n 0 -m slow -o testpaths=tests/kubernetes "$@"
