// Package vmnet gives the address of a pod to the guest of its VM. In the pod's network namespace, [Connect] bridges
// the pod's device and the VM's tap, a [Server] answers the guest's DHCP requests, and [DialAddress] returns the
// address of the guest.
//
// # The device of CNI
//
// The device that CNI has created keeps its name, MAC, address and routes, although the namespace no longer uses them:
//
//   - When a Nomad client restarts, Nomad lets CNI check them. If something is missing, Nomad recreates the namespace
//     while the VM is running (client/allocrunner/networking_cni.go).
//   - CNI uses the address on the device to remove the pod's masquerading (cmdDel in plugins/main/bridge).
//
// So the package does not change the device. It removes the address only from the namespace's table of local addresses.
// A routing rule with a higher priority than the main table routes the pod's address to the guest, and nothing else.
//
// The guest has its own MAC, which is in the job. So the MAC stays the same if a reboot of the client recreates the
// namespace, and the files that cloud-init has written for this MAC stay valid.
//
// # Connections from the namespace to the guest
//
// The namespace uses a link-local address on the bridge. The guest sends its replies to its gateway, like all packets
// to other networks, and nftables redirects them to the namespace. Unlike a DHCP route, this needs no support in the
// guest.
//
// All VMs use the same link-local address, so nftables also keeps that address within the namespace. nftables drops
// packets from the guest if their source is not the pod's address.
//
// All state is in the kernel, so it survives restarts of the agent and of the VM.
package vmnet
