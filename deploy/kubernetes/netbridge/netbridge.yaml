# netbridge in Kubernetes (docs/network/setup.md): an agent on each node, and the controller with two replicas, of which
# only the leader is active. templates/netbridge.yaml sets the words in capitals. nomad-setup creates the Secrets.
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
  # netbridge doctor checks Calico's IPPools.
  - apiGroups: [crd.projectcalico.org, projectcalico.org]
    resources: [ippools]
    verbs: [list]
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
  # Publish the addresses of pods, if the fabric has podSubnets.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  # Give addresses to the root volumes of VMs. The policy netbridge-volumes allows no other change.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [list, watch, patch]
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
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: netbridge-volumes
  labels:
    app.kubernetes.io/name: netbridge
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [persistentvolumes]}
  matchConditions:
    - name: netbridge-controller
      expression: request.userInfo.username.matches("^system:serviceaccount:[^:]+:netbridge-controller$")
  validations:
    - message: netbridge may change only the label and the annotations with the address of a VM
      expression: >-
        object.spec == oldObject.spec &&
        object.metadata.?finalizers == oldObject.metadata.?finalizers &&
        object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences &&
        [object, oldObject].all(v, v.metadata.?labels.orValue({}).all(k, k == "nomad-kubelet.io/vm-address" ||
        object.metadata.?labels[?k] == oldObject.metadata.?labels[?k]) &&
        v.metadata.?annotations.orValue({}).all(k, k.startsWith("nomad-kubelet.io/vm-address-") ||
        object.metadata.?annotations[?k] == oldObject.metadata.?annotations[?k]))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: netbridge-volumes
  labels:
    app.kubernetes.io/name: netbridge
spec:
  policyName: netbridge-volumes
  validationActions: [Deny]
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
      annotations:
        checksum/config: CHECKSUM
    spec:
      imagePullSecrets: []
      nodeSelector: {kubernetes.io/os: linux}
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
                  # Fargate runs no DaemonSets.
                  - key: eks.amazonaws.com/compute-type
                    operator: NotIn
                    values: [fargate]
      # The agent requires iptables-nft and iptables-legacy. The image of kube-proxy has them, so the agent runs there.
      initContainers:
        - name: copy
          image: OWN_IMAGE
          imagePullPolicy: IfNotPresent
          command: [/netbridge, copy, /program/netbridge]
          securityContext:
            capabilities:
              drop: [ALL]
            allowPrivilegeEscalation: false
          volumeMounts:
            - name: program
              mountPath: /program
      containers:
        - name: agent
          image: KUBE_PROXY_IMAGE
          command: [/program/netbridge]
          readinessProbe:
            exec:
              command: [/program/netbridge, status]
            timeoutSeconds: 5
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
            - name: program
              mountPath: /program
              readOnly: true
            - name: state
              mountPath: /var/lib/netbridge
            - name: run
              mountPath: /run/netbridge
            # The socket of "netbridge wireguard", on a machine whose kernel has no WireGuard.
            - name: wireguard
              mountPath: /var/run/wireguard
              readOnly: true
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
        - name: program
          emptyDir: {}
        - name: state
          hostPath:
            path: /var/lib/netbridge
            type: DirectoryOrCreate
        - name: run
          hostPath:
            path: /run/netbridge
            type: DirectoryOrCreate
        - name: wireguard
          hostPath:
            path: /run/wireguard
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
      annotations:
        checksum/config: CHECKSUM
    spec:
      imagePullSecrets: []
      nodeSelector: {kubernetes.io/os: linux} # of the controller
      tolerations: []
      serviceAccountName: netbridge-controller
      priorityClassName: system-cluster-critical
      securityContext: {runAsNonRoot: true}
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
          image: OWN_IMAGE
          imagePullPolicy: IfNotPresent
          command: [/netbridge]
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
