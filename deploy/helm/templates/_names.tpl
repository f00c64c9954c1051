{{/* The name of the StatefulSet and the client Service, and the prefix of all other names. */}}
{{- define "croncord.name" -}}
{{- $name := ternary .Release.Name (printf "%s-croncord" .Release.Name) (contains "croncord" .Release.Name) -}}
{{- if gt (len $name) 35 -}}
{{- fail (printf "The name %s has more than 35 characters. Choose a shorter release name." $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "croncord.labels" -}}
app.kubernetes.io/name: croncord
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "croncord.memberLabels" -}}
{{ include "croncord.labels" . }}
app.kubernetes.io/component: member
{{- end -}}

{{- define "croncord.clusterSecret" -}}
{{- .Values.clusterSecret.existingSecret | default (printf "%s-cluster-secret" (include "croncord.name" .)) -}}
{{- end -}}

{{- define "croncord.caSecret" -}}
{{- .Values.tls.existingSecret | default (printf "%s-ca" (include "croncord.name" .)) -}}
{{- end -}}

{{- define "croncord.workerTokenSecret" -}}
{{- .Values.workerToken.existingSecret | default (printf "%s-worker-token" (include "croncord.name" .)) -}}
{{- end -}}

{{- define "croncord.serviceAccount" -}}
{{- .Values.serviceAccount.name | default (ternary (include "croncord.name" .) "default" .Values.serviceAccount.create) -}}
{{- end -}}

{{/* `off`, `allow` or `require`. */}}
{{- define "croncord.tlsMode" -}}
{{- ternary .Values.tls.mode "off" .Values.tls.enabled -}}
{{- end -}}

{{- define "croncord.scheme" -}}
{{- ternary "https" "http" (eq (include "croncord.tlsMode" .) "require") -}}
{{- end -}}

{{/* The DNS name of the headless Service, below which each member has its own. */}}
{{- define "croncord.membersHost" -}}
{{ include "croncord.name" . }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "croncord.publicUrl" -}}
{{- if .Values.publicUrl -}}
{{ .Values.publicUrl }}
{{- else if .Values.ingress.enabled -}}
{{ ternary "http" "https" (empty .Values.ingress.tlsSecret) }}://{{ .Values.ingress.host }}
{{- else -}}
{{ include "croncord.scheme" . }}://localhost:8470
{{- end -}}
{{- end -}}

{{/* The command that stops all members and keeps their volumes. The next `helm upgrade` starts them together. */}}
{{- define "croncord.stopMembers" -}}
kubectl --namespace {{ .Release.Namespace }} delete statefulset {{ include "croncord.name" . }} --cascade=foreground
{{- end -}}
