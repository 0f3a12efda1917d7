apiVersion: v2
name: nomad-kubelet
description: Virtual Kubernetes nodes whose pods run on HashiCorp Nomad
home: https://github.com/nomad-kubelet/nomad-kubelet
kubeVersion: ">=1.31.0-0"
# make release sets both versions.
version: 0.0.0
appVersion: v0.0.0
