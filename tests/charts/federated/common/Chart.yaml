apiVersion: v2
name: common
description: Templates for the charts beside it
type: library
version: 1.0.0
