# netbridge in Kubernetes (docs/networking.md): an agent on each node, and the controller with
# two replicas, of which only the leader is active. The Helm chart does not install this file.
#
# Before you apply it:
#
# 1. Write the settings of the fabric with netbridge fabric set.
# 2. Set the addresses of Consul and Nomad below.
# 3. Create tokens with these policies, and put them into Secrets. Without ACLs, remove
#    tokenFile and the volumes of the Secrets instead.
#    - agent: deploy/consul/netbridge-agent.hcl with "nodes/k8s/" and "seen/k8s/"
#    - controller: deploy/consul/netbridge-controller.hcl, deploy/nomad/netbridge-controller.hcl
#
#   kubectl -n kube-system create secret generic netbridge-agent --from-file=consul-token=FILE
#   kubectl -n kube-system create secret generic netbridge-controller \
#     --from-file=consul-token=FILE --from-file=nomad-token=FILE
apiVersion: v1
kind: ConfigMap
metadata:
  name: netbridge
  namespace: kube-system
  labels:
    app.kubernetes.io/name: netbridge
data:
  agent.yaml: |
    fabric: default
    node:
      kind: k8s # the name of the node is in NODE_NAME
    consul:
      address: http://consul.example:8500
      tokenFile: /etc/netbridge/tokens/consul-token
  controller.yaml: |
    fabric: default
    consul:
      address: http://consul.example:8500
      tokenFile: /etc/netbridge/tokens/consul-token
    nomad:
      address: http://nomad.example:4646
      tokenFile: /etc/netbridge/tokens/nomad-token
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: netbridge-agent
  namespace: kube-system
  labels:
    app.kubernetes.io/name: netbridge
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: netbridge-controller
  namespace: kube-system
  labels:
    app.kubernetes.io/name: netbridge
---
# Each agent watches its own Node.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: netbridge-agent
  labels:
    app.kubernetes.io/name: netbridge
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: netbridge-agent
  labels:
    app.kubernetes.io/name: netbridge
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: netbridge-agent
subjects:
  - kind: ServiceAccount
    name: netbridge-agent
    namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: netbridge-controller
  labels:
    app.kubernetes.io/name: netbridge
rules:
  # Watch nodes, and the annotations of namespaces.
  - apiGroups: [""]
    resources: [nodes, namespaces]
    verbs: [list, watch]
  # Watch exported and imported Services, and create Services in namespaces that import them.
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch, create, delete]
  # Watch the endpoints of exported Services, and write those of imported Services.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch, create, update, delete]
  # Create events for problems of Services and namespaces. patch updates the count of repeated
  # events.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: netbridge-controller
  labels:
    app.kubernetes.io/name: netbridge
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: netbridge-controller
subjects:
  - kind: ServiceAccount
    name: netbridge-controller
    namespace: kube-system
---
# Leader election.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: netbridge-controller
  namespace: kube-system
  labels:
    app.kubernetes.io/name: netbridge
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [netbridge-controller]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: netbridge-controller
  namespace: kube-system
  labels:
    app.kubernetes.io/name: netbridge
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: netbridge-controller
subjects:
  - kind: ServiceAccount
    name: netbridge-controller
    namespace: kube-system
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: netbridge-agent
  namespace: kube-system
  labels:
    app.kubernetes.io/name: netbridge
    app.kubernetes.io/component: agent
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: netbridge
      app.kubernetes.io/component: agent
  updateStrategy:
    type: RollingUpdate
  template:
    metadata:
      labels:
        app.kubernetes.io/name: netbridge
        app.kubernetes.io/component: agent
    spec:
      serviceAccountName: netbridge-agent
      priorityClassName: system-node-critical
      hostNetwork: true
      # The agent must start before the cluster's DNS.
      dnsPolicy: Default
      tolerations:
        - operator: Exists
      affinity:
        # Do not run on virtual nodes, because Nomad clients have their own agents.
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - key: type
                    operator: NotIn
                    values: [virtual-kubelet]
      containers:
        - name: agent
          image: nomad-kubelet/netbridge:latest
          imagePullPolicy: IfNotPresent
          args: [agent, --config=/etc/netbridge/config/agent.yaml]
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
          resources:
            requests:
              cpu: 20m
              memory: 48Mi
            limits:
              memory: 256Mi
          securityContext:
            runAsUser: 0
            # NET_ADMIN is required for devices, routes, firewall rules and conntrack. NET_RAW is
            # required for iptables, which reads the FORWARD chain.
            capabilities:
              drop: [ALL]
              add: [NET_ADMIN, NET_RAW]
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - name: config
              mountPath: /etc/netbridge/config
              readOnly: true
            - name: tokens
              mountPath: /etc/netbridge/tokens
              readOnly: true
            - name: state
              mountPath: /var/lib/netbridge
            - name: run
              mountPath: /run/netbridge
            # The lock file that all iptables processes on the machine share.
            - name: xtables-lock
              mountPath: /run/xtables.lock
      volumes:
        - name: config
          configMap:
            name: netbridge
        - name: tokens
          secret:
            secretName: netbridge-agent
            defaultMode: 0400
        - name: state
          hostPath:
            path: /var/lib/netbridge
            type: DirectoryOrCreate
        - name: run
          hostPath:
            path: /run/netbridge
            type: DirectoryOrCreate
        - name: xtables-lock
          hostPath:
            path: /run/xtables.lock
            type: FileOrCreate
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: netbridge-controller
  namespace: kube-system
  labels:
    app.kubernetes.io/name: netbridge
    app.kubernetes.io/component: controller
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: netbridge
      app.kubernetes.io/component: controller
  template:
    metadata:
      labels:
        app.kubernetes.io/name: netbridge
        app.kubernetes.io/component: controller
    spec:
      serviceAccountName: netbridge-controller
      priorityClassName: system-cluster-critical
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - key: type
                    operator: NotIn
                    values: [virtual-kubelet]
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: netbridge
                    app.kubernetes.io/component: controller
      containers:
        - name: controller
          image: nomad-kubelet/netbridge:latest
          imagePullPolicy: IfNotPresent
          args: [controller, --config=/etc/netbridge/config/controller.yaml]
          ports:
            - name: metrics
              containerPort: 9478
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
            limits:
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: config
              mountPath: /etc/netbridge/config
              readOnly: true
            - name: tokens
              mountPath: /etc/netbridge/tokens
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: netbridge
        - name: tokens
          secret:
            secretName: netbridge-controller
            defaultMode: 0440
