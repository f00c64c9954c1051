{{/*
A node's configuration file. Takes `root`, `node` (the values of the members or of a pool) and `own`, the chart's
settings for that role. The schema allows only values whose JSON is also TOML.
*/}}
{{- define "croncord.configFile" -}}
{{- $settings := dict "discovery" "off" "health_http" "0.0.0.0:8472" "shutdown_wait_seconds" (include "croncord.shutdownWait" . | int) -}}
{{- range list .root.Values.settings .node.settings .own -}}
{{- range $name, $value := . -}}
{{- $_ := set $settings $name $value -}}
{{- end -}}
{{- end -}}
{{- range $name, $value := $settings }}
{{ $name }} = {{ toJson $value }}
{{- end -}}
{{- end -}}

{{- define "croncord.shutdownWait" -}}
{{- dig "shutdownWaitSeconds" .root.Values.shutdownWaitSeconds .node | int -}}
{{- end -}}

{{/* The fields that all pods share, also that of the hook. Takes `root` and `node`. */}}
{{- define "croncord.podFields" -}}
{{- /* The links of a Service named croncord would be CRONCORD_* variables. */ -}}
enableServiceLinks: false
securityContext: {{ toJson .root.Values.podSecurityContext }}
{{- with .root.Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field, $value := pick .node "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
{{- with $value }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The fields that all containers share. Takes `root` and `node`. */}}
{{- define "croncord.containerFields" -}}
image: {{ .node.image | default .root.Values.image | required "Set `image` to the CronCord image in your registry; see docs/operate/kubernetes.md." | quote }}
imagePullPolicy: {{ .root.Values.imagePullPolicy }}
securityContext: {{ toJson .root.Values.securityContext }}
terminationMessagePolicy: FallbackToLogsOnError
resources: {{ .node.resources | default .root.Values.resources | toJson }}
{{- end -}}

{{/* Labels or annotations as JSON, without those that ask for a sidecar, which would keep a Job from ending. */}}
{{- define "croncord.withoutSidecars" -}}
{{- $kept := dict -}}
{{- range $key, $value := . -}}
{{- if or (not (regexMatch "inject|^istio.io/rev$|^dapr.io/enabled$" $key)) (has $value (list "false" "disabled")) -}}
{{- $_ := set $kept $key $value -}}
{{- end -}}
{{- end -}}
{{ toJson $kept }}
{{- end -}}

{{/* The fields of a container with a node's settings and data. Takes the arguments of `croncord.nodePod`. */}}
{{- define "croncord.nodeContainerFields" -}}
{{ include "croncord.containerFields" . }}
env:
  - {name: CRONCORD_DATA_DIR, value: /var/lib/croncord}
  - {name: CRONCORD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  {{- if .isMember }}
  - {name: CRONCORD_POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
  - {name: CRONCORD_PEER, valueFrom: {configMapKeyRef: {name: {{ include "croncord.name" .root }}-peers, key: peers}}}
  {{- if not .root.Values.tls.enabled }}
  {{- /* A variable, because the image of release 0.7.0 rejects this setting in a file. */}}
  - {name: CRONCORD_NO_TLS, value: "true"}
  {{- end }}
  {{- end }}
  {{- range .node.env }}
  - {{ toJson . }}
  {{- end }}
volumeMounts:
  - {name: data, mountPath: /var/lib/croncord}
  - {name: tmp, mountPath: /tmp}
  - {name: config, mountPath: /run/croncord/config, readOnly: true}
  {{- range $directory, $_ := .secrets }}
  - {name: {{ $directory }}, mountPath: /run/croncord/{{ $directory }}, readOnly: true}
  {{- end }}
  {{- range .node.volumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end -}}

{{/*
The pod template of a member or a worker. Takes `root`, `node`, `labels`, `configMap` (a name), `configFile` (its
text), `secrets` (names of Secrets, by directory below /run/croncord) and `isMember`.
*/}}
{{- define "croncord.nodePod" -}}
{{- $values := .root.Values -}}
metadata:
  labels: {{ merge (fromYaml .labels) (.node.podLabels | default dict) | toJson }}
  annotations: {{ merge (dict "checksum/config" (sha256sum .configFile)) (.node.podAnnotations | default dict) (dict "kubectl.kubernetes.io/default-container" "croncord") | toJson }}
spec:
  {{- include "croncord.podFields" . | nindent 2 }}
  {{- if and .isMember (not .node.affinity) }}
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{ fromYaml .labels | toJson }}
  {{- end }}
  serviceAccountName: {{ .node.serviceAccountName | default (include "croncord.serviceAccount" .root) | quote }}
  automountServiceAccountToken: {{ or $values.serviceAccount.mountToken (contains "\nvault_kubernetes_role = " .configFile) }}
  terminationGracePeriodSeconds: {{ include "croncord.shutdownWait" . | add 45 }}
  {{- if .isMember }}
  {{- /*
  The init container ends at once, unless this ConfigMap has a `reason`. Helm does not manage it: it is not a value,
  because a rollout does not proceed while no member is ready.
  */}}
  {{- $switch := printf "%s-maintenance" (include "croncord.name" .root) }}
  initContainers:
    - name: maintenance
      {{- include "croncord.nodeContainerFields" . | nindent 6 }}
      envFrom: [{prefix: MAINTENANCE_, configMapRef: {name: {{ $switch }}, optional: true}}]
      command:
        - sh
        - -c
        - |
          [ -n "$MAINTENANCE_reason" ] || exit 0
          echo "Stopped for $MAINTENANCE_reason. To start this member, delete the ConfigMap {{ $switch }}, and then this pod."
          trap 'exit 1' TERM
          sleep infinity & wait $!
  {{- end }}
  containers:
    - name: croncord
      {{- include "croncord.nodeContainerFields" . | nindent 6 }}
      command: [croncord, serve, --config, /run/croncord/config/croncord.toml]
      ports:
        {{- if .isMember }}
        - {name: api, containerPort: 8470}
        - {name: raft, containerPort: 8471}
        {{- end }}
        - {name: health, containerPort: 8472}
      startupProbe: {httpGet: {path: /healthz, port: health}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 150}
      livenessProbe: {httpGet: {path: /healthz, port: health}, periodSeconds: 10, timeoutSeconds: 10, failureThreshold: 6}
      readinessProbe: {httpGet: {path: /readyz, port: health}, periodSeconds: 3, timeoutSeconds: 3}
  volumes:
    {{- if not .isMember }}
    - {name: data, emptyDir: {}}
    {{- end }}
    - {name: tmp, emptyDir: {}}
    - {name: config, configMap: {name: {{ .configMap }}}}
    {{- range $directory, $secret := .secrets }}
    - {name: {{ $directory }}, secret: {secretName: {{ quote $secret }}, defaultMode: 288}}  # 0440
    {{- end }}
    {{- range .node.volumes }}
    - {{ toJson . }}
    {{- end }}
{{- end -}}
