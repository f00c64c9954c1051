{{/*
Not empty if the members run no jobs unless their settings say so. That is decided once, at the installation, and kept
in a ConfigMap: the jobs of a release from before 0.8.0 may need the members' volumes, so an upgrade must not move them.
*/}}
{{- define "croncord.jobsOnWorkers" -}}
{{- $name := include "croncord.name" . -}}
{{- $claims := lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" -}}
{{- $live := (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-peers" $name)).data -}}
{{- if $live -}}
  {{- $live.jobsOnWorkers | default "" -}}
{{- else if not $claims -}}
  {{- /* Helm cannot read the cluster, as with Argo CD. A token without a pool asks for the default pool. */ -}}
  {{- if and .Values.workerToken.existingSecret (not .Values.workers) }}true{{ end -}}
{{- else if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name)) -}}
  true
{{- else if lookup "v1" "Secret" .Release.Namespace (include "croncord.workerTokenSecret" .) -}}
  {{- /* An installation over the volumes of a release that had workers. */ -}}
  true
{{- end -}}
{{- end -}}

{{/* Not empty if the chart adds the pool `default`. */}}
{{- define "croncord.hasDefaultPool" -}}
{{- $membersRunJobs := dig "settings" "run_jobs" (dig "run_jobs" false (.Values.settings | default dict)) .Values.members -}}
{{- if not (or .Values.workers $membersRunJobs) }}{{ include "croncord.jobsOnWorkers" . }}{{ end -}}
{{- end -}}

{{- define "croncord.hasWorkers" -}}
{{- if or .Values.workers (include "croncord.hasDefaultPool" .) }}true{{ end -}}
{{- end -}}
