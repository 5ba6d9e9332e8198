apiVersion: v2
name: monitoring
description: Several workloads with one replica, a claim and a DaemonSet
version: 1.0.0
