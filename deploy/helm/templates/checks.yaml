{{- /* Stops an installation or upgrade that would separate members from their data or from each other. */}}
{{- $name := include "croncord.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $secretName := include "croncord.clusterSecret" . }}

{{- /* With access to the cluster, even a list without items is not empty. */}}
{{- $claims := lookup "v1" "PersistentVolumeClaim" $namespace "" }}
{{- if not $claims }}
  {{- $missing := list }}
  {{- range $key, $isUsed := dict "clusterSecret" true "tls" .Values.tls.enabled "workerToken" (or .Values.workers (not .Values.clusterSecret.existingSecret)) }}
    {{- if and $isUsed (not (get $.Values $key).existingSecret) }}
      {{- $missing = append $missing (printf "%s.existingSecret" $key) }}
    {{- end }}
  {{- end }}
  {{- if $missing }}
    {{- fail (printf "Helm cannot read the cluster, as with `helm template` or Argo CD, so it would generate new secrets each time. Create the Secrets yourself and set %s. For a preview, use --dry-run=server." (join ", " $missing)) }}
  {{- end }}
{{- end }}

{{- $live := (lookup "v1" "ConfigMap" $namespace (printf "%s-peers" $name)).data }}
{{- $secret := (lookup "v1" "Secret" $namespace $secretName).data }}
{{- if not (or .Values.clusterSecret.existingSecret $secret) }}
  {{- range $claims.items }}
    {{- if regexMatch (printf "^data-%s-[0-9]+$" $name) .metadata.name }}
      {{- fail (printf "The volume %s exists, but the Secret %s does not, and a new cluster secret cannot decrypt the stored secrets. Set clusterSecret.existingSecret to a Secret with the old value. To start without the old data, uninstall the release and delete its volumes." .metadata.name $secretName) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if $live }}
  {{- $inUse := (lookup "v1" "Secret" $namespace $live.clusterSecret).data }}
  {{- if and $inUse (ne $secretName $live.acceptSecret) (ne (toString $inUse.secret) (toString ($secret | default dict).secret)) }}
    {{- fail (printf "This upgrade would replace the cluster secret in %s with that in %s. Keep clusterSecret.existingSecret as it was. To rotate the secret, first upgrade with clusterSecret.acceptSecret=%s." $live.clusterSecret $secretName $secretName) }}
  {{- end }}
  {{- $caName := include "croncord.caSecret" . }}
  {{- $isNewCa := not (or .Values.tls.existingSecret (lookup "v1" "Secret" $namespace $caName)) }}
  {{- if and .Values.tls.enabled (ne $live.tlsMode "off") $isNewCa }}
    {{- fail (printf "The members already have a CA, but the Secret %s does not exist, and they would not trust a new CA. Set tls.existingSecret to the Secret with their CA." $caName) }}
  {{- end }}
  {{- $modes := list $live.tlsMode (include "croncord.tlsMode" .) }}
  {{- if and (has "off" $modes) (has "require" $modes) }}
    {{- fail "Members that require TLS cannot reach members without it. First upgrade with tls.enabled=true and tls.mode=allow." }}
  {{- end }}
{{- end }}

{{- /*
Below feature level 7, an upgraded member is not ready until a majority is upgraded, so a rollout would stop at its
first pod. Helm cannot read the feature level, but a tag before 0.7 implies a lower one.
*/}}
{{- with lookup "apps/v1" "StatefulSet" $namespace $name }}
  {{- $running := (first .spec.template.spec.containers).image }}
  {{- if and (regexMatch ":v?0[.][1-6][.][0-9][^/]*$" $running) (not (regexMatch ":v?0[.][1-7][.][0-9][^/]*$" $.Values.image)) }}
    {{- fail (printf "The members run %s, but a rolling upgrade needs release 0.7.0 and feature level 7. Nothing was changed. Take a backup, stop all members with `%s`, and repeat this upgrade. The volumes stay. To roll back, you must restore the backup. For a rolling upgrade instead, first upgrade to the image of 0.7.0." $running (include "croncord.stopMembers" $)) }}
  {{- end }}
{{- end }}
