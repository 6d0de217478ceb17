# Instances of an application that are their own store, on one machine. Copy the tarball of Concord beside the Dockerfile, then:
#
#   echo "CONCORD_CLUSTER_SECRET=$(openssl rand -hex 32)" > .env
#   echo "SESSION_SECRET=$(openssl rand -hex 32)" >> .env
#   docker compose up --build --wait
#   curl $(docker compose port app 3000)
#   docker compose up --wait --scale app=6

name: autopilot

services:
  app:
    build: .
    deploy: { replicas: 3 }
    restart: unless-stopped
    # For requests and a running job (30 s), and db.close(): shutdownMs, leaveMs and pluginTimeoutMs (40 s).
    stop_grace_period: 90s
    read_only: true
    cap_drop: [ALL]
    security_opt: ['no-new-privileges:true']
    mem_limit: 1g
    environment:
      # Docker's DNS answers the name of a service with the addresses of all its running containers.
      CONCORD_CLUSTER_DISCOVERY_DNS: app:4100
      CONCORD_CLUSTER_SECRET: ${CONCORD_CLUSTER_SECRET:?see the head of compose.yaml}
      CONCORD_BACKUP_DIR: /var/backups/app
      SESSION_SECRET: ${SESSION_SECRET:?see the head of compose.yaml}
    # Each instance gets a free port of the host.
    ports: ['127.0.0.1::3000']
    volumes: ['backups:/var/backups/app']
    healthcheck:
      test:
        - CMD
        - bash
        - -c
        - exec 3<>/dev/tcp/127.0.0.1/3000 && printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3 && read -r _ status _ <&3 && [[ $$status = 200 ]]
      interval: 2s
      timeout: 5s
      start_period: 10m

volumes: { backups: {} }
