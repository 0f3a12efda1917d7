// Package hostvolumes provisions PersistentVolumes for StorageClasses whose provisioner is
// [translate.CSIDriverHostVolume]. For each claim, the agent on a Nomad client creates a directory. The agent deletes
// the directory when the PersistentVolume is deleted. Kubernetes' external provisioner library runs the control loop.
package hostvolumes
