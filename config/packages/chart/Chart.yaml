apiVersion: v2
name: ottla
description: Deploys a cluster of Ottla, an event-streaming broker compatible with Apache Kafka
type: application
version: 0.4.0
appVersion: 0.4.0
# The broker id comes from the pod index label, which Kubernetes 1.28 introduced.
kubeVersion: ">=1.28.0-0"
