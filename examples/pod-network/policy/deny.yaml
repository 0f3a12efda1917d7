# Only pods with the label access=yes can connect to the pod on Nomad (docs/network/policies.md).
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: on-nomad
spec:
  podSelector:
    matchLabels: {app: on-nomad}
  ingress:
    - from:
        - podSelector:
            matchLabels: {access: "yes"}
