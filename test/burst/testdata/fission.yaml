# Values for Fission's chart. None of them concerns Nomad.
repository: dev.local
imageTag: "1"
fetcher: {imageTag: "1"}
analytics: false
preUpgradeChecks: {enabled: false}
# The real node has no load balancer, no storage and no KEDA.
routerServiceType: ClusterIP
persistence: {enabled: false}
mqt_keda: {enabled: false}
