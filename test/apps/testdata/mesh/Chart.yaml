apiVersion: v2
name: mesh
description: nginx and Redis, each behind a proxy in its pod
version: 0.1.0
