# The keys of the values. NOTES.txt warns of all others, because the schema could only refuse them.
everywhere: [imagePullSecrets, nodeSelector, tolerations, affinity, topologySpreadConstraints, priorityClassName,
  runtimeClassName, serviceAccountName, podAnnotations, podLabels, podSecurityContext, securityContext]
top: [image, imagePullPolicy, storageClass, anyUser, pools, global]
pod: [resources, env, envFrom, extraVolumes, extraVolumeMounts]
pool: [max, cpus, mem, idleTimeout, image]
tiers:
  master: [volume]
  balancer: [replicas, volume]
  storage: [replicas, volume]
  gateway: [replicas, volume, serviceType, url, tlsSecret]
  worker: [replicas, cpus, image, mount, separatePeople]
  poolPod: []
