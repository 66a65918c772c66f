{{- if not .Values.existingSecret }}
{{- $name := include "roadstead.name" . }}
{{- $existing := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "roadstead.labels" . | nindent 4 }}
  annotations:
    # The volumes of the nodes also outlive the release. Their content cannot be decrypted without this key.
    helm.sh/resource-policy: keep
data:
  secret-key: {{ index $existing "secret-key" | default (randAlphaNum 64 | sha256sum | b64enc) }}
  admin-token: {{ index $existing "admin-token" | default (randAlphaNum 64 | sha256sum | b64enc) }}
  metrics-token: {{ index $existing "metrics-token" | default (randAlphaNum 64 | sha256sum | b64enc) }}
{{- end }}
