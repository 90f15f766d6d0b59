apiVersion: v2
name: odeon
description: A cluster of Odeon, a Kafka-compatible broker
version: 0.1.5
# Node ids come from the pod-index label.
kubeVersion: ">=1.28.0-0"
