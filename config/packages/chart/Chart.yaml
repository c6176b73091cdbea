apiVersion: v2
name: ottla
description: A cluster of Ottla, an event-streaming broker that speaks the Apache Kafka protocol
type: application
version: 0.1.0
appVersion: 0.1.0
# From this version on a pod has its ordinal as a label, which becomes the broker's id.
kubeVersion: ">=1.28.0-0"
