apiVersion: v2
name: web
description: An application with a migration hook
version: 1.0.0
