# Roles for the users of `kubectl nomad volume` (docs/storage/volume-command.md). Nothing binds or aggregates them.
#
# A user needs this one in a ClusterRoleBinding. It leads to nomad-kubelet, and allows nothing there.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: nomad-kubelet-volume-connect
  labels:
    app.kubernetes.io/name: nomad-kubelet
rules:
  - {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [create, get]}
  - {apiGroups: [""], resources: [services/proxy], resourceNames: ["https:nomad-kubelet-webhook:webhook"], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: nomad-kubelet-volume-list
  labels:
    app.kubernetes.io/name: nomad-kubelet
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims/list], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: nomad-kubelet-volume-move
  labels:
    app.kubernetes.io/name: nomad-kubelet
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims/move], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: nomad-kubelet-volume-export
  labels:
    app.kubernetes.io/name: nomad-kubelet
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims/export], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: nomad-kubelet-volume-import
  labels:
    app.kubernetes.io/name: nomad-kubelet
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims/import], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: nomad-kubelet-volume-adopt
  labels:
    app.kubernetes.io/name: nomad-kubelet
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims/adopt], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: nomad-kubelet-volume-accept-disk
  labels:
    app.kubernetes.io/name: nomad-kubelet
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims/accept-disk], verbs: [create]}
