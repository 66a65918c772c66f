{{- range $check, $worker := .Values.workers }}
{{- $component := printf "check-%s" $check }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "roadstead.name" $ }}-{{ $component }}
  labels: {{- include "roadstead.labels" $ | nindent 4 }}
spec:
  replicas: {{ dig "replicas" 1 $worker }}
  selector:
    matchLabels:
      {{- include "roadstead.component" (list $ $component) | nindent 6 }}
  template:
    metadata:
      {{- include "roadstead.podMetadata" (list $ dict $component) | nindent 6 }}
    spec:
      {{- include "roadstead.pod" $ | nindent 6 }}
      {{- include "roadstead.machines" $.Values.gateways | nindent 6 }}
      containers:
        - name: worker
          args: {{ concat (list "check" "run" $check "--token-file" "/check/token") $worker.args | toJson }}
          {{- merge (pick $worker "image") (include "roadstead.container" $ | fromYaml) | toYaml | nindent 10 }}
          resources: {{ $worker.resources | default (dict "requests" (dict "cpu" "10m" "memory" "128Mi") "limits" (dict "memory" "1Gi")) | toJson }}
          env:
            - {name: ROADSTEAD_URL, value: {{ include "roadstead.url" $ | quote }}}
            - {name: HOME, value: /tmp}
            {{- if $.Values.tlsSecret }}
            - {name: ROADSTEAD_CA, value: /etc/roadstead/trust/tls.crt}
            {{- end }}
          volumeMounts:
            - {name: check, mountPath: /check, readOnly: true}
            - {name: temporary, mountPath: /tmp}
            {{- if $.Values.tlsSecret }}
            - {name: trust, mountPath: /etc/roadstead/trust, readOnly: true}
            {{- end }}
      volumes:
        - {name: check, secret: {secretName: {{ quote $worker.secret }}}}
        - {name: temporary, emptyDir: {}}
        {{- include "roadstead.trustVolume" $ | nindent 8 }}
{{- end }}
