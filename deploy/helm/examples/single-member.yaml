# One member without TLS and one worker, for a trial.
image: registry.example.com/croncord:0.8.0
clusterSecret: {existingSecret: croncord-cluster-secret}
workerToken: {existingSecret: croncord-worker-token}
tls: {enabled: false}
members:
  replicas: 1
  storage: {size: 2Gi}
workers:
  default: {replicas: 1}
