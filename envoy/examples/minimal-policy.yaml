# The policy for minimal-envoy.yaml.
domain: mesh
policies:
  - endpoint_id: pdftalk.ingest
    descriptor:                            # what Envoy sends about a request
      - {key: endpoint_id, value: pdftalk.ingest}
      - {key: remote_address}              # no value: every address has a bucket of its own
    token_bucket: {rate: 10/min, burst: 5}
    fail_mode: fail_closed                 # without Redis: 503
