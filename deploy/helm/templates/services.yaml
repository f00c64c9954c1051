{{- $name := include "croncord.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-members
  labels: {{- include "croncord.memberLabels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # members must find each other to become ready
  selector: {{- include "croncord.memberLabels" . | nindent 4 }}
  ports:
    - {name: api, port: 8470}
    - {name: raft, port: 8471}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "croncord.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- if .Values.service.headless }}
  clusterIP: None
  {{- end }}
  selector: {{- include "croncord.memberLabels" . | nindent 4 }}
  ports:
    {{- /* Some proxies choose the protocol by the port's name. */}}
    {{- $scheme := include "croncord.scheme" . }}
    - {name: {{ $scheme }}, appProtocol: {{ $scheme }}, port: 8470}
{{- if .Values.ingress.enabled }}
{{- $ingress := .Values.ingress }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  labels: {{- include "croncord.labels" . | nindent 4 }}
  annotations: {{ merge (dict) $ingress.annotations (dict "nginx.ingress.kubernetes.io/backend-protocol" (upper $scheme) "nginx.ingress.kubernetes.io/proxy-body-size" "64m") | toJson }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecret }}
  tls:
    - {hosts: [{{ quote $ingress.host }}], secretName: {{ quote . }}}
  {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: {{ $name }}, port: {number: 8470}}}}
{{- end }}
