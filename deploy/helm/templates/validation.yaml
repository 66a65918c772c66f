{{- /* Combinations of values that cannot work. values.schema.json checks single values. */}}
{{- if not (and .Values.join .Values.nodes.external .Values.machines) }}
  {{- fail "the values of this version of the chart are missing: upgrade with --reset-then-reuse-values instead of --reuse-values" }}
{{- end }}
{{- $certificates := .Values.certificates }}
{{- $external := .Values.nodes.external }}
{{- $replicas := int .Values.nodes.replicas }}

{{- if and .Values.image.digest (contains "@" (print .Values.image.repository .Values.image.tag)) }}
  {{- fail "the image has two digests: remove the one in image.repository or image.tag, and keep image.digest" }}
{{- end }}

{{- if and $certificates.issuerRef (not .Values.certManager) }}
  {{- fail "set certManager to true: certificates.issuerRef names an issuer of cert-manager" }}
{{- end }}
{{- if or $certificates.gatewaySecret $certificates.nodeSecret }}
  {{- if .Values.certManager }}
    {{- fail "certificates have two sources: set either certManager, or certificates.gatewaySecret and certificates.nodeSecret" }}
  {{- end }}
  {{- if or (not $certificates.gatewaySecret) (and $replicas (not $certificates.nodeSecret)) }}
    {{- fail "set both certificates.gatewaySecret and certificates.nodeSecret: gateways and nodes need the same authority" }}
  {{- end }}
{{- end }}

{{- if $external.domain }}
  {{- if not $replicas }}
    {{- fail "this release has no nodes: remove nodes.external, or set nodes.replicas to 1 for a learner" }}
  {{- end }}
  {{- if not $external.sourceRanges }}
    {{- fail "set nodes.external.sourceRanges to the networks of all regions: without it, the load balancers accept connections from anywhere" }}
  {{- end }}
{{- else if or $external.sourceRanges $external.annotations }}
  {{- fail "set nodes.external.domain: without it, the nodes get no load balancers" }}
{{- end }}

{{- if and .Values.service.nodePort (eq .Values.service.type "ClusterIP") }}
  {{- fail "set service.type to NodePort or LoadBalancer: service.nodePort requires it" }}
{{- end }}

{{- $registry := regexFind "^([^/]+[.:][^/]*|localhost)/" .Values.image.repository | trimSuffix "/" | default "docker.io" }}
{{- if has $registry .Values.machines.mirrors }}
  {{- fail (printf "machines.mirrors has %s, the registry of Roadstead's own image, so Roadstead could not start while it is down: remove it, or set image.repository to a copy in another registry" $registry) }}
{{- end }}

{{- if .Values.join.nodes }}
  {{- if or .Values.registries .Values.groups .Values.prune .Values.restore }}
    {{- fail "with join.nodes, remove registries, groups, prune and restore: they belong to the first release" }}
  {{- end }}
  {{- if gt $replicas 1 }}
    {{- fail "with join.nodes, set nodes.replicas to 0 (only gateways) or 1 (a learner): the voters belong to the first release" }}
  {{- end }}
  {{- if not (dig "cluster" "region" "" .Values.config) }}
    {{- fail "with join.nodes, set config.cluster.region to the name of this region: each region has a bucket of its own" }}
  {{- end }}
  {{- if not .Values.existingSecret }}
    {{- fail "with join.nodes, set existingSecret to a copy of the first release's Secret: all gateways need the same secret key" }}
  {{- end }}
  {{- if not (or $certificates.issuerRef $certificates.gatewaySecret) }}
    {{- fail "with join.nodes, set certificates.gatewaySecret or certificates.issuerRef: the nodes accept only certificates of their own authority" }}
  {{- end }}
  {{- if and $replicas (not $external.domain) }}
    {{- fail "set nodes.external.domain, because the leader connects to the learner; or set nodes.replicas to 0" }}
  {{- end }}
{{- else if not $replicas }}
  {{- fail "gateways need nodes: set join.nodes to those of an existing cluster, or nodes.replicas to 3" }}
{{- end }}

{{- /* Values that would abandon the running cluster. Only Helm itself can look that up. */}}
{{- $name := include "roadstead.name" . }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
  {{- $labels := .spec.selector.matchLabels | default dict }}
  {{- $isOwn := and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (hasPrefix "roadstead-" (dig "metadata" "labels" "helm.sh/chart" "" .)) }}
  {{- if and $isOwn .status.readyReplicas }}
    {{- if ne .metadata.name (printf "%s-node" $name) }}
      {{- fail (printf "the nodes of this release are %s, and another name would start an empty cluster: restore nameOverride and fullnameOverride" .metadata.name) }}
    {{- else if and $.Values.join.nodes (eq (dig "spec" "ordinals" "start" 0 . | int) 1) }}
      {{- fail "this release has the voters, and join.nodes would remove them: check the context of kubectl and the file of values" }}
    {{- else if not (or $.Values.existingSecret (lookup "v1" "Secret" $.Release.Namespace $name)) }}
      {{- fail (printf "the cluster runs, and a new secret key could not read its passwords and backups: restore the Secret %s, or set existingSecret" $name) }}
    {{- end }}
  {{- end }}
{{- end }}
