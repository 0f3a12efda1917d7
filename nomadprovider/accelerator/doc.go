// Package accelerator finds out which Nomad clients can run VMs with KVM.
//
// The presence of /dev/kvm is not enough: qemu may have no access to it, and with nested virtualization guests may
// hang. So the package runs a Nomad job once on each client that has qemu. The job's guest only powers itself off. The
// result is stored in the client's metadata ([translate.AcceleratorMeta]). VM jobs read this metadata, and operators
// can change it. The metadata survives a restart of nomad-kubelet.
package accelerator
