# The class that agent-sandbox's own examples name. On Nomad, it runs like nomad-sandbox (docs/pods/sandboxes.md).
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: gvisor}
handler: runsc
overhead: {podFixed: {memory: 48Mi}}
