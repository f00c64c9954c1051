# Members in different zones that run no jobs, two pools of workers, Vault and an Ingress.
# You create the Secrets, so this also works with Argo CD.
image: registry.example.com/croncord:0.8.0
imagePullSecrets: [registry]
clusterSecret: {existingSecret: croncord-cluster-secret}
workerToken: {existingSecret: croncord-worker-token}
tls: {existingSecret: croncord-ca}

settings:
  log_format: json

members:
  settings:
    run_jobs: false
    trusted_proxies: [10.244.0.0/16]  # the addresses of the Ingress controller's pods
    output_bytes: 30000000000
  storage: {size: 50Gi, className: ssd}
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: topology.kubernetes.io/zone
          labelSelector:
            matchLabels: {app.kubernetes.io/name: croncord, app.kubernetes.io/component: member}

workers:
  general:
    replicas: 2
  reports:  # without replicas, for an autoscaler
    image: registry.example.com/reports:1.4
    serviceAccountName: reports
    shutdownWaitSeconds: 3600
    settings:
      label: [team=finance]
      vault_address: https://vault.example.com:8200
      vault_kubernetes_role: reports
    env:
      - {name: HTTPS_PROXY, value: "http://proxy.example.com:3128"}
    volumes:
      - {name: exports, persistentVolumeClaim: {claimName: exports}}
    volumeMounts:
      - {name: exports, mountPath: /exports}
    resources:
      requests: {cpu: "1", memory: 2Gi}

ingress:
  enabled: true
  host: cron.example.com
  tlsSecret: cron-example-com
