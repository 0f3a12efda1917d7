// Package podruntime is an OCI runtime that wraps runc. It creates the containers of pods as a kubelet would. It hides
// Nomad's directories and variables, and puts each container into the pod's IPC namespace. It prevents a subPath from
// escaping its volume.
//
// The runtime has no daemon. containerd's shim starts it in place of runc for each call. The runtime edits the OCI
// specification of the container or process, and then executes runc.
package podruntime
