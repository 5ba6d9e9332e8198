apiVersion: v2
name: shop
description: A test chart for a web shop that uses most chart features
version: 1.0.0
appVersion: "1"
