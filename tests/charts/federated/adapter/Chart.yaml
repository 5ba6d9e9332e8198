apiVersion: v2
name: adapter
description: An aggregated API server
version: 1.0.0
