// Package accelerator finds out which Nomad clients can run VMs with KVM.
//
// A check for /dev/kvm is not enough. qemu may have no access to the device, and guests may hang if the client is
// itself a VM. So the package runs a test VM on each client that has qemu. The test VM only powers itself off.
//
// The result is stored in the client's metadata ([translate.AcceleratorMeta]), so it survives a restart of
// nomad-kubelet. VM jobs read this metadata, and operators can change it. The test is repeated after a boot of
// the client, a change of /dev/kvm and a failed start, unless an operator has set another value.
package accelerator
