# See docs/operate/kubernetes.md. values.schema.json has the allowed values.

# Required: the image that you built from deploy/container/Containerfile, with its tag or digest.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []  # names of Secrets

# How long a stopping pod waits for its runs before it terminates them. Its grace period is 45 seconds longer.
shutdownWaitSeconds: 300

# Node settings for members and workers, by their names in a configuration file. Example: {log_format: json}
# The chart does not check the names. With an unknown one, the first restarted pod exits with status 78, and the
# rollout stops there.
settings:
  discovery: "off"  # a pod has no cron jobs to adopt

# For members and workers. Jobs run in a worker's container, so add what they need.
resources:
  requests: {cpu: 100m, memory: 256Mi}

clusterSecret:
  # A Secret with the key `secret`. By default, `helm install` generates one, which outlives the release.
  existingSecret: ""
  # Another such Secret, which the members also accept during a rotation.
  acceptSecret: ""

workerToken:
  # A Secret with the key `token`, with which workers join. By default, the chart generates one.
  existingSecret: ""

tls:
  enabled: true
  # `allow` also accepts plain HTTP. It is the step between disabled and `require`.
  mode: require
  # A Secret with a CA in `tls.crt` and `tls.key`. By default, the chart generates one, which outlives the release.
  existingSecret: ""

members:
  replicas: 3  # 1, 3 or 5; a disruption budget lets Kubernetes evict only one at a time
  storage:  # Kubernetes does not allow changes after the installation
    size: 10Gi
    className: ""  # empty for the default class
  # The pause between two pods of a rolling restart.
  minReadySeconds: 30
  # How long scaling down waits for runs and copies before it fails. Keep it below Helm's --timeout.
  scaleDownWaitSeconds: 240
  # A pool of workers has the following values too.
  settings: {}
  env: []
  volumes: []
  volumeMounts: []
  resources: {}  # replaces the default above
  nodeSelector: {}
  tolerations: []
  affinity: {}  # replaces the default, which prefers a different Kubernetes node for each member
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}

# The pod that runs before each upgrade has the members' podLabels and podAnnotations, and these override them.
# It omits those that ask for a sidecar: names that contain `inject`, istio.io/rev and dapr.io/enabled.
# Use them to disable an injected sidecar that never exits. Example: {sidecar.istio.io/inject: "false"}
hook:
  podAnnotations: {}
  podLabels: {}

# Pools of ephemeral workers, which run the jobs. Each worker has the label pool=NAME. If you name no pool, a new
# release gets `default: {replicas: 2}`. To run jobs on the members instead, set members.settings.run_jobs. Example:
#   reports:
#     replicas: 2  # omit it if an autoscaler sets it
#     image: registry.example.com/reports:1.4  # built FROM the CronCord image; default: `image`
#     serviceAccountName: reports  # default: that of the members
#     shutdownWaitSeconds: 3600
workers: {}

service:
  type: ClusterIP
  headless: false
  annotations: {}

ingress:
  enabled: false
  host: ""
  className: ""
  tlsSecret: ""  # the Secret with the certificate for `host`
  annotations: {}

# The URL that users open. Default: that of the Ingress, or http(s)://localhost:8470 for `kubectl port-forward`.
publicUrl: ""
# More names under which clients reach the members, such as that of a load balancer.
extraHosts: []
clusterDomain: cluster.local

serviceAccount:
  create: true
  name: ""  # default: the name of the StatefulSet
  annotations: {}
  # Scripts can read the token. Pods with the setting vault_kubernetes_role always get it.
  mountToken: false

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch  # otherwise each mount opens the node's private files to the group
  seccompProfile: {type: RuntimeDefault}

securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
