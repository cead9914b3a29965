# An image with remuda and sh; for pools also kubectl. `make images` builds remuda-kubernetes.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []
# The class of all volumes. Empty means the default class.
storageClass: ""
# Added to every pod. A change restarts the pods, one of each tier at a time.
podAnnotations: {}

# True leaves the user and the group of pods to the platform, as OpenShift demands.
anyUser: false

# These count for every pod when they stand here, and for some when they stand in a tier or a pool:
#   podAnnotations, podLabels, podSecurityContext, securityContext, nodeSelector, tolerations, affinity,
#   topologySpreadConstraints, priorityClassName, runtimeClassName, serviceAccountName, imagePullSecrets
# A tier or a pool also takes extraVolumes, extraVolumeMounts, envFrom, and `env` with settings such as
# REMUDA_NODE_LOG: debug. Kubernetes does not let an upgrade change a `volume`.

# There are always three masters.
master:
  volume: 5Gi
  resources: {requests: {cpu: 100m, memory: 256Mi}}
balancer:
  replicas: 2
  volume: 1Gi
  resources: {requests: {cpu: 100m, memory: 128Mi}}
# Before you lower `replicas`, run `remuda ring drain` for the last node.
storage:
  replicas: 3
  volume: 50Gi
  resources: {requests: {cpu: 100m, memory: 256Mi}}
gateway:
  replicas: 1
  volume: 1Gi
  resources: {requests: {cpu: 50m, memory: 128Mi}}
  serviceType: ClusterIP
  # The address under which clients reach it. Empty means the name of its Service.
  url: ""
  # A Secret of type kubernetes.io/tls. Without it the gateway speaks plain HTTP, for an ingress.
  tlsSecret: ""

# The workers that always run. Keep at least one, to merge results and to find unused files.
worker:
  replicas: 1
  cpus: 1
  # Empty means `image`.
  image: ""
  resources: {requests: {cpu: 100m, memory: 256Mi}}
  # True makes all workers privileged and root. They then mount inputs instead of copying them, limit
  # tasks with cgroups, and run them as another user.
  mount: false
  # True makes all workers root without privileges, so that they run each person's tasks as another user.
  # A person who is no admin needs this, `mount`, or `remuda cluster setting members_read_all 1`.
  separatePeople: false

# The pod of each pool itself, with the settings of a tier. It runs where the balancers do.
poolPod: {}

# Workers that start while tasks wait, by the name of their pool.
pools: {}
#  large:
#    max: 50
#    cpus: 4
#    mem: 16Gi
#    resources: [gpu=1]
#    idleTimeout: 5m
#    image: ""
#    nodeSelector: {}
#    tolerations: []
