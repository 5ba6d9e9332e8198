apiVersion: v2
name: notes
description: A test chart with files in a claim of the default class, a hook and a CronJob
version: 1.0.0
appVersion: "1"
