{{- /*
Each Secret is generated once, and from then on copied from the cluster. It is immutable and outlives the release, so
neither a rollback nor a new installation over old volumes changes it. checks.yaml stops Helm where it cannot be copied.
*/}}
{{- $generated := dict }}
{{- if not .Values.clusterSecret.existingSecret }}
{{- $_ := set $generated (include "croncord.clusterSecret" .) (dict "secret" (randAlphaNum 43 | b64enc)) }}
{{- end }}
{{- if and (include "croncord.hasWorkers" .) (not .Values.workerToken.existingSecret) }}
{{- $_ := set $generated (include "croncord.workerTokenSecret" .) (dict "token" (randAlphaNum 43 | b64enc)) }}
{{- end }}
{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $ca := genCAWithKey (printf "CronCord cluster CA %s" (randAlphaNum 8)) 3650 (genPrivateKey "ecdsa") }}
{{- $_ := set $generated (include "croncord.caSecret" .) (dict "tls.crt" (b64enc $ca.Cert) "tls.key" (b64enc $ca.Key)) }}
{{- end }}
{{- range $name, $data := $generated }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "croncord.labels" $ | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
immutable: true
data: {{ (lookup "v1" "Secret" $.Release.Namespace $name).data | default $data | toJson }}
{{- end }}
