# Three nodes with Prometheus and Grafana, for development:
#
#   LEAT_ADMIN_PASSWORD=... docker compose -f deploy/compose/cluster.yaml up
#
# Clients authenticate as admin with SCRAM, at 127.0.0.1:19092 from the host and at leat-1:9092 from other
# containers. Grafana is at http://127.0.0.1:3000, with the same user and password.
#
# Traffic is not encrypted, so ports are published only on the host's loopback address. The Raft ports are
# not authenticated: whoever reaches the Compose network has full access.
name: leat-cluster

x-node: &node
  build:
    context: ../..
    dockerfile: deploy/Dockerfile
  healthcheck:
    test: [CMD, /usr/local/bin/leat, topic, list]
    interval: 10s
    start_period: 1m
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  stop_grace_period: 1m

x-environment: &environment
  LEAT_SEEDS: 1=leat-1:7001,2=leat-2:7001,3=leat-3:7001
  LEAT_RAFT_LISTEN: ":7001"
  LEAT_LISTEN: ":9092"
  LEAT_METRICS: ":9308"
  LEAT_INSECURE: "true"
  LEAT_ADMIN: admin
  LEAT_ADMIN_PASSWORD: ${LEAT_ADMIN_PASSWORD:?choose a password for the user admin}
  # For the health check and "docker compose exec".
  LEAT_USER: admin
  LEAT_PASSWORD: ${LEAT_ADMIN_PASSWORD}
  # Optional, from the shell: a bucket for tiered storage. See docs/how-to/deployment.md.
  LEAT_BUCKET:
  AWS_ACCESS_KEY_ID:
  AWS_SECRET_ACCESS_KEY:
  AWS_SESSION_TOKEN:
  AWS_REGION:
  AWS_ENDPOINT_URL:

services:
  leat-1:
    <<: *node
    environment:
      <<: *environment
      LEAT_NODE_ID: "1"
      LEAT_RAFT_ADVERTISE: leat-1:7001
      LEAT_ADVERTISE: leat-1:9092
      LEAT_LISTENER: host.listen=:9094;host.advertise=127.0.0.1:19092
    ports: ["127.0.0.1:19092:9094"]
    volumes: ["leat-1:/var/lib/leat"]

  leat-2:
    <<: *node
    environment:
      <<: *environment
      LEAT_NODE_ID: "2"
      LEAT_RAFT_ADVERTISE: leat-2:7001
      LEAT_ADVERTISE: leat-2:9092
      LEAT_LISTENER: host.listen=:9094;host.advertise=127.0.0.1:29092
    ports: ["127.0.0.1:29092:9094"]
    volumes: ["leat-2:/var/lib/leat"]

  leat-3:
    <<: *node
    environment:
      <<: *environment
      LEAT_NODE_ID: "3"
      LEAT_RAFT_ADVERTISE: leat-3:7001
      LEAT_ADVERTISE: leat-3:9092
      LEAT_LISTENER: host.listen=:9094;host.advertise=127.0.0.1:39092
    ports: ["127.0.0.1:39092:9094"]
    volumes: ["leat-3:/var/lib/leat"]

  prometheus:
    image: prom/prometheus:v3.5.0
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - prometheus:/prometheus
    restart: unless-stopped

  grafana:
    image: grafana/grafana:12.1.0
    environment:
      GF_SECURITY_ADMIN_PASSWORD: ${LEAT_ADMIN_PASSWORD}
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana-datasource.yaml:/etc/grafana/provisioning/datasources/leat.yaml:ro
      - ./grafana-dashboards.yaml:/etc/grafana/provisioning/dashboards/leat.yaml:ro
      - ../dashboard/leat.json:/etc/grafana/dashboards/leat.json:ro
    restart: unless-stopped

volumes:
  leat-1:
  leat-2:
  leat-3:
  prometheus:
