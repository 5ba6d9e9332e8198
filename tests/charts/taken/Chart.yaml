apiVersion: v2
name: taken
description: Has the parts of public charts that a takeover must not break.
version: 1.0.0
