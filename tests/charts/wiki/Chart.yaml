apiVersion: v2
name: wiki
description: A database and two web servers that share their files, for the changes that follow `federate protect`.
version: 1.0.0
