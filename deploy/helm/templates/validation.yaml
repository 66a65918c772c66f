{{- /* Combinations of values that cannot work. values.schema.json checks single values. */}}
{{- if not (and .Values.join .Values.nodes.external .Values.machines) }}
  {{- fail "some values that this chart version needs are missing: upgrade with --reset-then-reuse-values instead of --reuse-values" }}
{{- end }}
{{- $certificates := .Values.certificates }}
{{- $external := .Values.nodes.external }}
{{- $replicas := int .Values.nodes.replicas }}

{{- if and .Values.image.digest (contains "@" (print .Values.image.repository .Values.image.tag)) }}
  {{- fail "the image has two digests: remove the one in image.repository or image.tag, and keep image.digest" }}
{{- end }}

{{- if and $certificates.issuerRef (not .Values.certManager) }}
  {{- fail "set certManager to true: certificates.issuerRef refers to a cert-manager issuer" }}
{{- end }}
{{- if or $certificates.gatewaySecret $certificates.nodeSecret }}
  {{- if .Values.certManager }}
    {{- fail "two certificate sources are configured: set either certManager, or certificates.gatewaySecret and certificates.nodeSecret" }}
  {{- end }}
  {{- if or (not $certificates.gatewaySecret) (and $replicas (not $certificates.nodeSecret)) }}
    {{- fail "set both certificates.gatewaySecret and certificates.nodeSecret: gateways and nodes need certificates from the same CA" }}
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

{{- if and .Values.machines.allHosts (not .Values.machines.tokenSecret) }}
  {{- fail "set machines.tokenSecret: machines.allHosts requires it, because pods' own tokens would otherwise reach the registries" }}
{{- end }}

{{- $registry := include "roadstead.imageHost" . }}
{{- if has $registry .Values.machines.mirrors }}
  {{- fail (printf "machines.mirrors includes %s, which hosts Roadstead's own image, so Roadstead would depend on itself to start: remove that entry, or set image.repository to a copy in another registry" $registry) }}
{{- end }}

{{- if .Values.join.nodes }}
  {{- if or .Values.registries .Values.groups .Values.prune .Values.restore }}
    {{- fail "with join.nodes, remove registries, groups, prune and restore: they can only be set in the home region's release" }}
  {{- end }}
  {{- if gt $replicas 1 }}
    {{- fail "with join.nodes, set nodes.replicas to 1 for this region's learner: only the home region runs voters" }}
  {{- end }}
  {{- if not (dig "cluster" "region" "" .Values.config) }}
    {{- fail "with join.nodes, set config.cluster.region to the name of this region: each region has its own bucket" }}
  {{- end }}
  {{- if not .Values.existingSecret }}
    {{- fail "with join.nodes, set existingSecret to a copy of the home region's Secret: all gateways need the same secret key" }}
  {{- end }}
  {{- if not (or $certificates.issuerRef $certificates.gatewaySecret) }}
    {{- fail "with join.nodes, set certificates.gatewaySecret or certificates.issuerRef: the nodes only accept certificates issued by their own CA" }}
  {{- end }}
  {{- if and $replicas (not $external.domain) }}
    {{- fail "set nodes.external.domain so that the leader can connect to the learner" }}
  {{- end }}
{{- else if not $replicas }}
  {{- fail "gateways need nodes: set join.nodes to the node addresses of an existing cluster, or set nodes.replicas to 3" }}
{{- end }}

{{- /* Reject values that would abandon a running cluster. These checks use `lookup`, so they only work when Helm talks to Kubernetes. */}}
{{- $name := include "roadstead.name" . }}
{{- if and (include "roadstead.installedLearner" .) (not (or .Values.join.nodes .Values.restore)) }}
  {{- fail "this release runs a learner, and removing join.nodes would replace it with an empty cluster: to promote this region, add --set restore=learner" }}
{{- end }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
  {{- $labels := .spec.selector.matchLabels | default dict }}
  {{- $isOwn := and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (hasPrefix "roadstead-" (dig "metadata" "labels" "helm.sh/chart" "" .)) }}
  {{- if and $isOwn .status.readyReplicas }}
    {{- if ne .metadata.name (printf "%s-node" $name) }}
      {{- fail (printf "this release's nodes are named %s, and renaming them would start an empty cluster: restore nameOverride and fullnameOverride to their previous values" .metadata.name) }}
    {{- else if and $.Values.join.nodes (eq (dig "spec" "ordinals" "start" 0 . | int) 1) }}
      {{- fail "this release runs the voters, and setting join.nodes would remove them: check that you are using the right kubectl context and values file" }}
    {{- else if not (or $.Values.existingSecret (lookup "v1" "Secret" $.Release.Namespace $name)) }}
      {{- fail (printf "the cluster is running but its Secret is missing, and a new secret key could not decrypt its passwords and backups: restore the Secret %s, or set existingSecret" $name) }}
    {{- end }}
  {{- end }}
{{- end }}
