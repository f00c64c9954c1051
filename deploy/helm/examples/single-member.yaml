# One member without TLS, for a trial.
image: registry.example.com/croncord:0.8.0
clusterSecret: {existingSecret: croncord-cluster-secret}
tls: {enabled: false}
members:
  replicas: 1
  storage: {size: 2Gi}
