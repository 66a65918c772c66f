{{- /* Without cert-manager, the Job of members.yaml creates the certificates. */}}
{{- $name := include "roadstead.name" . }}
{{- /* Nodes may administer the cluster in any case. With the role `admin`, `roadstead cluster` works in their pods. */}}
{{- $roles := dict
  "node" (list "node.roadstead.internal" "admin.roadstead.internal")
  "gateway" (list "gateway.roadstead.internal") }}
{{- if not .Values.nodes.replicas }}
  {{- $_ := unset $roles "node" }}
{{- end }}
{{- $issuer := .Values.certificates.issuerRef }}
{{- if .Values.certManager }}
{{- if not $issuer }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  labels: {{- include "roadstead.labels" . | nindent 4 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-ca
  labels: {{- include "roadstead.labels" . | nindent 4 }}
spec:
  isCA: true
  commonName: {{ $name }}
  secretName: {{ $name }}-ca
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    # With the same key, certificates that were issued before a renewal stay valid.
    rotationPolicy: Never
  issuerRef: {name: {{ $name }}-self-signed, kind: Issuer}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-ca
  labels: {{- include "roadstead.labels" . | nindent 4 }}
spec:
  ca: {secretName: {{ $name }}-ca}
{{- end }}
{{- range $role, $hosts := $roles }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ $role }}-tls
  labels: {{- include "roadstead.labels" $ | nindent 4 }}
spec:
  secretName: {{ $name }}-{{ $role }}-tls
  dnsNames: {{ toJson $hosts }}
  duration: 2160h
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  {{- if $issuer }}
  # Some issuers require a common name.
  commonName: {{ first $hosts }}
  issuerRef: {{ toJson $issuer }}
  {{- else }}
  issuerRef: {name: {{ $name }}-ca, kind: Issuer}
  {{- end }}
{{- end }}
{{- end }}
