# This is the format of envoyproxy/ratelimit.
domain: shop
descriptors:
  - key: tenant
    rate_limit: {unit: hour, requests_per_unit: 100}
  - key: path
    value: /login
    descriptors:
      - {key: remote_address, rate_limit: {unit: minute, requests_per_unit: 5}}
