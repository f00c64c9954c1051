{{- $pools := .Values.workers }}
{{- if include "croncord.hasDefaultPool" . }}
{{- $pools = dict "default" (dict "replicas" 2) }}
{{- end }}
{{- range $pool, $node := $pools }}
{{- $name := printf "%s-worker-%s" (include "croncord.name" $) $pool }}
{{- $labels := printf "%s\napp.kubernetes.io/component: worker-%s" (include "croncord.labels" $) $pool }}
{{- $url := printf "%s://%s:8470" (include "croncord.scheme" $) (include "croncord.membersHost" $) }}
{{- $nodeLabels := dig "settings" "label" ($.Values.settings.label | default list) $node }}
{{- $own := dict "role" "worker" "join" (list $url) "join_token_file" "/run/croncord/worker/token" "label" (append $nodeLabels (printf "pool=%s" $pool)) }}
{{- $configFile := include "croncord.configFile" (dict "root" $ "node" $node "own" $own) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
data:
  croncord.toml: | {{- trim $configFile | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  {{- if hasKey $node "replicas" }}
  replicas: {{ $node.replicas }}
  {{- end }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 25%}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    {{- include "croncord.nodePod" (dict "root" $ "node" $node "isMember" false "labels" $labels "configMap" $name "configFile" $configFile "secrets" (dict "worker" (include "croncord.workerTokenSecret" $))) | nindent 4 }}
{{- end }}
