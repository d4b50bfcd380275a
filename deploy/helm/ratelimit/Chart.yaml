apiVersion: v2
name: ratelimit
description: A global rate limit service for Envoy that keeps limiting while Redis is down
type: application
version: 0.17.0
appVersion: 0.17.0
