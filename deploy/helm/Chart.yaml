apiVersion: v2
name: roadstead
description: A pull-through cache for container images
type: application
version: 0.4.0
appVersion: 0.4.0
# The chart uses StatefulSet `ordinals.start` and the `apps.kubernetes.io/pod-index` label, which are both stable from 1.32.
kubeVersion: ">=1.32.0-0"
