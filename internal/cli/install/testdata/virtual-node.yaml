# The virtual node that install writes. TestMonitoring in test/e2e runs with it.
maxClients: 128
name: nomad
namespace: kubernetes
nodePerClient: true
nodePool: default
prePull: true
