apiVersion: v2
name: database
description: An operator with a CRD, a webhook and one replica
version: 1.0.0
