# One node, for development:
#
#   LEAT_ADMIN_PASSWORD=... docker compose -f deploy/compose/single.yaml up
#
# Clients authenticate as admin with SCRAM, at 127.0.0.1:9092 from the host and at leat:9092 from other
# containers. Traffic is not encrypted, so the port is published only on the host's loopback address.
name: leat

services:
  leat:
    build:
      context: ../..
      dockerfile: deploy/Dockerfile
    environment:
      LEAT_LISTEN: ":9092"
      LEAT_ADVERTISE: leat:9092
      LEAT_LISTENER: host.listen=:9094;host.advertise=127.0.0.1:9092
      LEAT_INSECURE: "true"
      LEAT_ADMIN: admin
      LEAT_ADMIN_PASSWORD: ${LEAT_ADMIN_PASSWORD:?choose a password for the user admin}
      # For the health check and "docker compose exec".
      LEAT_USER: admin
      LEAT_PASSWORD: ${LEAT_ADMIN_PASSWORD}
      # Optional, from the shell: a bucket for the backup and tiered storage. See docs/how-to/deployment.md.
      LEAT_BUCKET:
      # Each container has another host name, and a fixed one would be the same on every machine.
      LEAT_BUCKET_NAME: ${LEAT_BUCKET:+${LEAT_BUCKET_NAME:?choose a unique name for this deployment}}
      AWS_ACCESS_KEY_ID:
      AWS_SECRET_ACCESS_KEY:
      AWS_SESSION_TOKEN:
      AWS_REGION:
      AWS_ENDPOINT_URL:
    ports: ["127.0.0.1:9092:9094"]
    volumes: ["data:/var/lib/leat"]
    healthcheck:
      test: [CMD, /usr/local/bin/leat, topic, list]
      interval: 10s
      start_period: 1m
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    stop_grace_period: 70s

volumes:
  data:
