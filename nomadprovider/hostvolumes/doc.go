// Package hostvolumes provisions PersistentVolumes. For each claim of a StorageClass whose provisioner is
// [translate.CSIDriverHostVolume], the agent on a Nomad client creates a directory. The agent deletes the directory
// with the PersistentVolume. Kubernetes' library for external provisioners watches the objects and retries.
package hostvolumes
