# Three nodes with TLS on one machine; see docs/guides/containers.md.
name: concur

x-container: &container
  image: concur:local
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  init: true
  restart: unless-stopped
  depends_on:
    certs: {condition: service_completed_successfully}
  healthcheck:
    test: [CMD, concur, status, --dir, node.toml]
    interval: 15s
    timeout: 10s
    start_period: 2m

services:
  # Creates the files that are missing, and exits. Only this service has the authority's key.
  certs:
    <<: *container
    command: [certs, --config, node.toml]
    network_mode: none
    volumes:
      - ./node.toml:/etc/concur/node.toml:ro
      - certs:/etc/concur/certs
      - authority:/etc/concur/certs/private

  db1:
    <<: *node
    environment: [CONCUR_NODE=db1, CONCUR_BOOTSTRAP]
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:8001:8001"]
    volumes:
      - ./node.toml:/etc/concur/node.toml:ro
      - certs:/etc/concur/certs:ro
      - db1:/var/lib/concur
      - witness:/var/tmp

  db2:
    <<: *node
    environment: [CONCUR_NODE=db2, CONCUR_BOOTSTRAP]
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:8002:8001"]
    volumes:
      - ./node.toml:/etc/concur/node.toml:ro
      - certs:/etc/concur/certs:ro
      - db2:/var/lib/concur
      - witness:/var/tmp

  db3:
    <<: *node
    environment: [CONCUR_NODE=db3, CONCUR_BOOTSTRAP]
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:8003:8001"]
    volumes:
      - ./node.toml:/etc/concur/node.toml:ro
      - certs:/etc/concur/certs:ro
      - db3:/var/lib/concur
      - witness:/var/tmp

volumes:
  authority:
  certs:
  db1:
  db2:
  db3:
  witness: # lets a node recognise a copy that was taken while it ran
