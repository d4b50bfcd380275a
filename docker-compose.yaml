# Envoy, the service, Redis and two example backends, to try on one machine. The commands are in
# docs/guides/pdftalk-and-resumint.md, under "In containers".
#
# With --env-file deploy/compose/ha.env, there are a master, replicas and Sentinels in place of the one Redis. With
# cluster.env, there is a Redis Cluster.

x-node: &node
  image: docker.io/library/redis:8.12-alpine
  volumes: [/state, "./deploy:/deploy:ro", "service-passwords:/passwords/service:ro", "server-passwords:/passwords/servers:ro"]
  environment: {REDIS_MASTER_HOST: "${STORE_NET:-172.31.213}.101", REDIS_SNAPSHOTS: "${REDIS_SNAPSHOTS:-true}"}
  depends_on:
    passwords: {condition: service_completed_successfully}
  # Root, because a new volume belongs to root, but without privileges.
  user: "0:0"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # For the last snapshot. While Redis cannot write that, it refuses to stop, and is killed after this time.
  stop_grace_period: 60s
  restart: unless-stopped

x-master: &master {<<: *node, profiles: [ha], entrypoint: [sh, /deploy/redis/node.sh, master]}
x-replica: &replica {<<: *node, profiles: [ha], entrypoint: [sh, /deploy/redis/node.sh, replica]}
x-sentinel: &sentinel {<<: *node, profiles: [ha], entrypoint: [sh, /deploy/redis/node.sh, sentinel]}
x-cluster: &cluster {<<: *node, profiles: [cluster], entrypoint: [sh, /deploy/redis/node.sh, cluster]}

x-redis-settings: &redis-settings
  RATELIMIT_REDIS: "${RATELIMIT_REDIS:-redis://redis:6379}"
  RATELIMIT_REDIS_PASSWORD_FILE: "${RATELIMIT_REDIS_PASSWORD_FILE:-}"
  RATELIMIT_SENTINEL_USERNAME: "${RATELIMIT_SENTINEL_USERNAME:-}"
  RATELIMIT_SENTINEL_PASSWORD_FILE: "${RATELIMIT_SENTINEL_PASSWORD_FILE:-}"

services:
  envoy:
    image: envoyproxy/envoy:v1.40.0
    # Print the access log at once. By default, Envoy waits for up to ten seconds.
    command: [envoy, -c, /etc/envoy/envoy.yaml, --log-level, warning, --file-flush-interval-msec, "100"]
    ports: ["127.0.0.1:${EDGE_PORT:-10000}:10000"]
    volumes:
      - ./envoy/envoy.yaml:/etc/envoy/envoy.yaml:ro
      - keys:/etc/envoy/keys:ro
    networks: [mesh]
    depends_on:
      keys: {condition: service_completed_successfully}
      # Not for Redis, because the service answers without it.
      ratelimit: {condition: service_started}
    restart: unless-stopped

  ratelimit:
    build: {context: ., target: "ratelimit${TARGET_SUFFIX:-}", args: {VERSION: "${VERSION:-unknown}"}}
    command: [serve]
    environment: {<<: *redis-settings, RATELIMIT_TOP: "true"}
    ports: ["127.0.0.1:${ADMIN_PORT:-9090}:9090"]
    volumes: ["./envoy/policies:/etc/ratelimit:ro", "service-passwords:/run/passwords:ro"]
    networks: [mesh, store]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # After SIGTERM, it goes on answering until Envoy has noticed.
    stop_grace_period: 30s
    restart: unless-stopped

  # The pages for all replicas. The image's RATELIMIT_POLICIES names the policies.
  console:
    build: {context: ., target: "ratelimit${TARGET_SUFFIX:-}", args: {VERSION: "${VERSION:-unknown}"}}
    command: [console, "ratelimit:9090", --listen, "0.0.0.0:9091"]
    environment: *redis-settings
    # It has no login, so publish it only on loopback.
    ports: ["127.0.0.1:${CONSOLE_PORT:-9091}:9091"]
    volumes: ["./envoy/policies:/etc/ratelimit:ro", "service-passwords:/run/passwords:ro"]
    # Not on "mesh", where the backends could reach it.
    networks: [console, store]
    # The image's health check calls the gRPC port, which the console does not have.
    healthcheck: {disable: true}
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped

  redis:
    image: docker.io/library/redis:8.12-alpine
    deploy: {replicas: "${STANDALONE:-1}"}
    command:
      - redis-server
      # Snapshots, as in deploy/redis/redis.conf. To turn them off, write "" for "60 1".
      - --save
      - "60 1"
      - --stop-writes-on-bgsave-error
      - "no"
      - --dir
      - /data
      # If memory is full, remove the bucket that would be full again soonest.
      - --maxmemory
      - 256mb
      - --maxmemory-policy
      - volatile-ttl
      # There is no password, because only the service and the console are on the network "store".
      - --protected-mode
      - "no"
    volumes: ["snapshots:/data"]
    networks: [store]
    healthcheck: {test: [CMD, redis-cli, ping], interval: 5s, timeout: 2s}
    stop_grace_period: 60s
    restart: unless-stopped

  pdftalk: &backend
    build: {context: ., target: "trial${TARGET_SUFFIX:-}"}
    command: [backend, --name, pdftalk, --addr, "0.0.0.0:8080"]
    networks: [mesh]
    restart: unless-stopped
  resumint:
    <<: *backend
    command: [backend, --name, resumint, --addr, "0.0.0.0:8080"]

  # Makes the key that tokens are signed with, once, and ends. Root, because a new volume belongs to root.
  keys:
    build: {context: ., target: "trial${TARGET_SUFFIX:-}"}
    command: [token, --dir, /keys]
    user: "0:0"
    volumes: ["keys:/keys"]
    network_mode: none

  # Makes the passwords of the profiles below, once, and ends.
  passwords:
    image: docker.io/library/redis:8.12-alpine
    profiles: [ha, cluster]
    entrypoint: [sh, /deploy/compose/passwords.sh]
    user: "0:0"
    volumes: ["./deploy:/deploy:ro", "service-passwords:/passwords/service", "server-passwords:/passwords/servers"]
    network_mode: none

  # Fixed addresses, because looking up the name of a dead container takes so long that Sentinel stops working (TILT).
  redis-1: {<<: *master, networks: {store: {ipv4_address: "${STORE_NET:-172.31.213}.101"}}}
  redis-2: {<<: *replica, networks: {store: {ipv4_address: "${STORE_NET:-172.31.213}.102"}}}
  redis-3: {<<: *replica, networks: {store: {ipv4_address: "${STORE_NET:-172.31.213}.103"}}}
  sentinel-1: {<<: *sentinel, networks: {store: {ipv4_address: "${STORE_NET:-172.31.213}.111"}}}
  sentinel-2: {<<: *sentinel, networks: {store: {ipv4_address: "${STORE_NET:-172.31.213}.112"}}}
  sentinel-3: {<<: *sentinel, networks: {store: {ipv4_address: "${STORE_NET:-172.31.213}.113"}}}

  cluster-1: {<<: *cluster, networks: {store: {ipv4_address: "${STORE_NET:-172.31.213}.121"}}}
  cluster-2: {<<: *cluster, networks: {store: {ipv4_address: "${STORE_NET:-172.31.213}.122"}}}
  cluster-3: {<<: *cluster, networks: {store: {ipv4_address: "${STORE_NET:-172.31.213}.123"}}}
  cluster-4: {<<: *cluster, networks: {store: {ipv4_address: "${STORE_NET:-172.31.213}.124"}}}
  cluster-5: {<<: *cluster, networks: {store: {ipv4_address: "${STORE_NET:-172.31.213}.125"}}}
  cluster-6: {<<: *cluster, networks: {store: {ipv4_address: "${STORE_NET:-172.31.213}.126"}}}
  # Joins the nodes, once, and ends.
  create-cluster:
    <<: *node
    profiles: [cluster]
    entrypoint:
      - sh
      - /deploy/compose/create-cluster.sh
      - "${STORE_NET:-172.31.213}.121:6379"
      - "${STORE_NET:-172.31.213}.122:6379"
      - "${STORE_NET:-172.31.213}.123:6379"
      - "${STORE_NET:-172.31.213}.124:6379"
      - "${STORE_NET:-172.31.213}.125:6379"
      - "${STORE_NET:-172.31.213}.126:6379"
    networks: [store]
    depends_on: [cluster-1, cluster-2, cluster-3, cluster-4, cluster-5, cluster-6]
    restart: on-failure

networks:
  mesh: {}
  # A container that is only on an internal network cannot publish a port.
  console: {}
  store:
    internal: true
    # Set STORE_NET if another network has these addresses.
    ipam: {config: [{subnet: "${STORE_NET:-172.31.213}.0/24"}]}

volumes:
  keys: {}
  snapshots: {}
  service-passwords: {}
  server-passwords: {}
