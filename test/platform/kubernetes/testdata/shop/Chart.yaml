apiVersion: v2
name: shop
version: 1.0.0
dependencies: [{name: ratelimit, alias: limits, version: "*", condition: limits.enabled}]
