# Three nodes and Prometheus on one machine. Copy the tarball of Concord beside the Dockerfile, then:
#
#   echo "CONCORD_CLUSTER_SECRET=$(openssl rand -hex 32)" > .env
#   echo "CONCORD_BOOTSTRAP_TOKEN=sk_concord_$(openssl rand -hex 32)" >> .env
#   docker compose up --build --detach

name: concord

x-node: &node # Only n1 builds the image: several builds of one tag at once can fail.
  image: concord
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 60s
  read_only: true
  cap_drop: [ALL]
  security_opt: ['no-new-privileges:true']
  mem_limit: 2g
  # Healthy means ready for calls, for services with `depends_on: { n1: { condition: service_healthy } }`.
  healthcheck:
    test:
      - CMD
      - bash
      - -c
      - exec 3<>/dev/tcp/127.0.0.1/4000 && printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3 && read -r _ status _ <&3 && [[ $$status = 200 ]]
    interval: 5s
    timeout: 5s
    start_period: 10m

x-environment: &environment
  CONCORD_CLUSTER_MEMBERS: n1=n1:4100,n2=n2:4100,n3=n3:4100
  CONCORD_CLUSTER_SECRET: ${CONCORD_CLUSTER_SECRET:?see the head of compose.yaml}
  CONCORD_BOOTSTRAP_TOKEN: ${CONCORD_BOOTSTRAP_TOKEN:?see the head of compose.yaml}

services:
  n1:
    <<: *node
    build: .
    environment: { <<: *environment, CONCORD_NODE_ID: n1 }
    ports: ['127.0.0.1:4001:4000']
    volumes: ['n1:/var/lib/concord']
  n2:
    <<: *node
    environment: { <<: *environment, CONCORD_NODE_ID: n2 }
    ports: ['127.0.0.1:4002:4000']
    volumes: ['n2:/var/lib/concord']
  n3:
    <<: *node
    environment: { <<: *environment, CONCORD_NODE_ID: n3 }
    ports: ['127.0.0.1:4003:4000']
    volumes: ['n3:/var/lib/concord']

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    ports: ['127.0.0.1:9090:9090']
    configs: [{ source: prometheus, target: /etc/prometheus/prometheus.yml }]
    volumes:
      - ./prometheus:/etc/prometheus/concord:ro
      - prometheus:/prometheus

volumes: { n1: {}, n2: {}, n3: {}, prometheus: {} }

configs:
  prometheus:
    content: |
      global: { scrape_interval: 15s, evaluation_interval: 15s }
      rule_files: [concord/alerts.yml, concord/recording.yml]
      scrape_configs:
        - job_name: concord
          static_configs: [{ targets: ['n1:9568', 'n2:9568', 'n3:9568'] }]
