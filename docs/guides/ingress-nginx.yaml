domain: shop
policies:
  - endpoint_id: storefront
    match: {hosts: [shop.example, legacy.example]}
    per: {client: client_address}
    before_auth: true
    token_bucket: {rate: 1/min, burst: 3}
    running: {limit: 1, for_at_most: 10min}
    fail_mode: fail_open
  # These two are for the section on nested paths.
  - endpoint_id: sites
    match: {hosts: ["*.shop.example"]}
    except: [{path_prefix: /api}, {path_prefix: /static}, {hosts: [status.shop.example]}]
    per: {client: client_address}
    before_auth: true
    token_bucket: {rate: 1/min, burst: 3}
    fail_mode: fail_open
  - endpoint_id: api
    match: {hosts: ["*.shop.example"], path_prefix: /api}
    except: {hosts: [status.shop.example]}
    per: {client: client_address}
    before_auth: true
    token_bucket: {rate: 2/min, burst: 11}
    fail_mode: fail_open
overrides:
  - {policy: storefront, when: {client: [10.0.0.0/8]}, always: admit}
