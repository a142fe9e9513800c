apiVersion: v2
name: web
description: An autoscaled web server that knows nothing about federation.
version: 1.0.0
