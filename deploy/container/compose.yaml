# A three-node cluster on one host; see docs/operate/container-image.md. Build the image from the Containerfile, then run in this directory:
#   [ -e cluster.secret ] || (umask 077; head -c 32 /dev/urandom | base64 > cluster.secret)
#   docker compose up --detach
#   docker compose exec n1 sh -c 'until croncord setup-link; do sleep 2; done'
name: croncord

x-node: &node
  image: croncord
  restart: always  # after a reboot, Podman starts only containers with this policy
  stop_grace_period: 165s  # CRONCORD_SHUTDOWN_WAIT_SECONDS, and 45 to terminate the remaining runs
  healthcheck:
    test: [CMD, curl, --fail, --silent, "http://127.0.0.1:8472/readyz"]
    interval: 10s
  secrets: [cluster]
  environment:
    CRONCORD_HTTP: 0.0.0.0:8470
    CRONCORD_NO_TLS: "true"  # the nodes have a network of their own, and the port is published on loopback only
    CRONCORD_RAFT: 0.0.0.0:8471
    CRONCORD_HEALTH_HTTP: 127.0.0.1:8472
    CRONCORD_SHUTDOWN_WAIT_SECONDS: "120"  # how long a node that stops waits for its runs
    CRONCORD_SECRET_FILE: /run/secrets/cluster
    CRONCORD_PUBLIC_URL: http://localhost:8470
    CRONCORD_DISCOVERY: "off"  # a container has no cron jobs to adopt
    CRONCORD_EXIT_DELAY_SECONDS: "60"  # slows down restarts after exit status 78 or 79
    CRONCORD_PEER: >-
      n1=n1:8471,http://n1:8470
      n2=n2:8471,http://n2:8470
      n3=n3:8471,http://n3:8470

services:
  n1:
    <<: *node
    hostname: n1
    ports: ["127.0.0.1:8470:8470"]
    volumes: ["n1:/var/lib/croncord"]
  n2:
    <<: *node
    hostname: n2
    volumes: ["n2:/var/lib/croncord"]
  n3:
    <<: *node
    hostname: n3
    volumes: ["n3:/var/lib/croncord"]

volumes:
  n1:
  n2:
  n3:

secrets:
  cluster:
    file: ./cluster.secret  # without "./", podman-compose 1.0 mounts an empty volume
