# An address that is over its limit can have a user who is within theirs.
domain: shop
policies:
  - {endpoint_id: address, descriptor: [{key: address}], sliding_window: {limit: 1, window: 1h}, fail_mode: fail_closed}
  - {endpoint_id: user, descriptor: [{key: user}], sliding_window: {limit: 100, window: 1h}, fail_mode: fail_closed}
