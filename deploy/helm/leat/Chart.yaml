apiVersion: v2
name: leat
description: A cluster of leat, a Kafka-compatible streaming log
type: application
version: 0.7.0
kubeVersion: ">=1.25.0-0"
home: https://github.com/leatlog/leat
