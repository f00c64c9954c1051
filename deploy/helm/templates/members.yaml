{{- $name := include "croncord.name" . }}
{{- $members := .Values.members }}

{{- $hosts := .Values.extraHosts }}
{{- range list $name (printf "%s-members" $name) }}
{{- $short := printf "%s.%s" . $.Release.Namespace }}
{{- $hosts = concat $hosts (list . $short (printf "%s.svc" $short) (printf "%s.svc.%s" $short $.Values.clusterDomain)) }}
{{- end }}

{{- $own := dict "http" "0.0.0.0:8470" "raft" "0.0.0.0:8471" "public_url" (include "croncord.publicUrl" .) "allowed_host" $hosts }}
{{- $secrets := dict "cluster" (include "croncord.clusterSecret" .) }}
{{- $_ := set $own "secret_file" "/run/croncord/cluster/secret" }}
{{- with .Values.clusterSecret.acceptSecret }}
{{- $_ := set $secrets "accepted" . }}
{{- $_ := set $own "accept_secret_file" "/run/croncord/accepted/secret" }}
{{- end }}
{{- if .Values.tls.enabled }}
{{- $_ := set $secrets "ca" (include "croncord.caSecret" .) }}
{{- $own = merge $own (dict "tls_auto" true "tls_mode" .Values.tls.mode "tls_ca" "/run/croncord/ca/tls.crt" "tls_ca_key" "/run/croncord/ca/tls.key") }}
{{- end }}
{{- if and (include "croncord.jobsOnWorkers" .) (not (hasKey (.Values.settings | default dict) "run_jobs")) }}
{{- $_ := set $own "run_jobs" (dig "settings" "run_jobs" false $members) }}
{{- end }}
{{- if include "croncord.hasWorkers" . }}
{{- $_ := set $secrets "worker" (include "croncord.workerTokenSecret" .) }}
{{- $_ := set $own "worker_token_file" "/run/croncord/worker/token" }}
{{- end }}
{{- $configFile := include "croncord.configFile" (dict "root" . "node" $members "own" $own) -}}

apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "croncord.memberLabels" . | nindent 4 }}
data:
  croncord.toml: | {{- trim $configFile | nindent 4 }}
---
# The peer list is not part of the pod template, so scaling restarts no member. Only an empty member needs it.
# The hook, checks.yaml and _workers.tpl read this ConfigMap before an upgrade changes it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-peers
  labels: {{- include "croncord.memberLabels" . | nindent 4 }}
data:
  peers: |
    {{- range until (int $members.replicas) }}
    {{- $host := printf "%s-%d.%s" $name . (include "croncord.membersHost" $) }}
    {{ $name }}-{{ . }}={{ $host }}:8471,{{ include "croncord.scheme" $ }}://{{ $host }}:8470
    {{- end }}
  clusterSecret: {{ include "croncord.clusterSecret" . | quote }}
  acceptSecret: {{ quote .Values.clusterSecret.acceptSecret }}
  tlsMode: {{ include "croncord.tlsMode" . | quote }}
  jobsOnWorkers: {{ include "croncord.jobsOnWorkers" . | quote }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "croncord.memberLabels" . | nindent 4 }}
spec:
  replicas: {{ $members.replicas }}
  serviceName: {{ $name }}-members
  podManagementPolicy: Parallel  # no member is ready before a quorum is running
  minReadySeconds: {{ $members.minReadySeconds }}
  selector:
    matchLabels: {{- include "croncord.memberLabels" . | nindent 6 }}
  template:
    {{- include "croncord.nodePod" (dict "root" . "node" $members "isMember" true "labels" (include "croncord.memberLabels" .) "configMap" $name "configFile" $configFile "secrets" $secrets) | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $members.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $members.storage.size }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "croncord.memberLabels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "croncord.memberLabels" . | nindent 6 }}
