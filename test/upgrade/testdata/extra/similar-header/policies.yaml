domain: shop
policies:
  - {endpoint_id: api, per: {client: {header: x-client-id}}, sliding_window: {limit: 5, window: 1h}, fail_mode: fail_closed}
