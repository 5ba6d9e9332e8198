apiVersion: v2
name: ingress
description: An Ingress controller whose hooks prepare its admission webhook
version: 1.0.0
