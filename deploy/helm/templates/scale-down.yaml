{{- /*
Runs before every upgrade and rollback, because a rollback uses the hooks that were rendered for its target. The
ConfigMap still has the old peer list then. If no member leaves, the command ends without contacting the cluster,
so an upgrade can repair a broken release. It needs no API token and no access to the Kubernetes API.
Argo CD also runs it before the first installation, when neither the ConfigMap nor the service account exists.
*/}}
{{- $name := include "croncord.name" . }}
{{- $pod := dict "root" . "node" (omit .Values.members "affinity") -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-scale-down
  labels: {{- include "croncord.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # A pod that starts late must not remove members long after Helm has given up.
  activeDeadlineSeconds: {{ add .Values.members.scaleDownWaitSeconds 120 }}
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      {{- $hook := .Values.hook | default dict }}
      {{- $labels := set (include "croncord.labels" . | fromYaml) "app.kubernetes.io/component" "scale-down" }}
      labels: {{ merge $labels ($hook.podLabels | default dict) (include "croncord.withoutSidecars" .Values.members.podLabels | fromJson) | toJson }}
      annotations: {{ merge (dict) ($hook.podAnnotations | default dict) (include "croncord.withoutSidecars" .Values.members.podAnnotations | fromJson) | toJson }}
    spec:
      {{- include "croncord.podFields" $pod | nindent 6 }}
      restartPolicy: Never
      automountServiceAccountToken: false
      containers:
        - name: croncord
          {{- include "croncord.containerFields" $pod | nindent 10 }}
          command:
            - croncord
            - cluster
            - shrink
            - --to={{ .Values.members.replicas }}
            - --timeout={{ int .Values.members.scaleDownWaitSeconds }}s
            - --secret-file=/run/croncord/cluster/secret
            {{- if .Values.tls.enabled }}
            - --tls-ca=/run/croncord/ca/tls.crt
            - --tls-ca-key=/run/croncord/ca/tls.key
            {{- end }}
          env:
            - {name: CRONCORD_PEER, valueFrom: {configMapKeyRef: {name: {{ $name }}-peers, key: peers, optional: true}}}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: cluster, mountPath: /run/croncord/cluster, readOnly: true}
            {{- if .Values.tls.enabled }}
            - {name: ca, mountPath: /run/croncord/ca, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {medium: Memory}}
        - {name: cluster, secret: {secretName: {{ include "croncord.clusterSecret" . | quote }}, defaultMode: 288, optional: true}}  # 0440
        {{- if .Values.tls.enabled }}
        - {name: ca, secret: {secretName: {{ include "croncord.caSecret" . | quote }}, defaultMode: 288, optional: true}}
        {{- end }}
