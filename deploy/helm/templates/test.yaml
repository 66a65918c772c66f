{{- /* `helm test` pulls an image through the gateways, and verifies its digests. */}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "roadstead.name" . }}-test
  {{- $hook := dict "podAnnotations" (dict "helm.sh/hook" "test") }}
  {{- include "roadstead.podMetadata" (list . (merge $hook .Values.gateways) "test") | nindent 2 }}
spec:
  restartPolicy: Never
  {{- include "roadstead.pod" . | nindent 2 }}
  {{- include "roadstead.machines" .Values.gateways | nindent 2 }}
  containers:
    - name: pull
      command: [/usr/local/bin/roadstead-loadtest, run, --runners, "1"]
      args:
        - --server={{ include "roadstead.url" . }}/{{ .Values.machines.prefix }}
        {{- if .Values.tlsSecret }}
        - --ca=/etc/roadstead/trust/tls.crt
        {{- end }}
        - {{ quote .Values.testImage }}
      {{- include "roadstead.container" . | nindent 6 }}
      {{- include "roadstead.commandResources" . | nindent 6 }}
      env:
        - name: ROADSTEAD_TOKEN
          valueFrom: {secretKeyRef: {name: {{ include "roadstead.secret" . }}, key: admin-token}}
      {{- if .Values.tlsSecret }}
      volumeMounts:
        - {name: trust, mountPath: /etc/roadstead/trust, readOnly: true}
  volumes:
    {{- include "roadstead.trustVolume" . | nindent 4 }}
      {{- end }}
