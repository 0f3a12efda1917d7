// Package vmnet gives the IP address of a pod to the guest of its VM. It works in the pod's network namespace.
// [Connect] joins the pod's network device and the VM's tap device with a bridge. A [Server] answers the guest's DHCP
// requests. [DialAddress] returns the address of the guest.
//
// # The device that CNI creates
//
// This device must keep its name, MAC, address and routes, even though only the guest uses the address:
//
//   - When a Nomad client restarts, Nomad asks CNI to check them. If something is missing, Nomad recreates the
//     namespace while the VM is running (client/allocrunner/networking_cni.go).
//   - CNI uses the address on the device to remove the pod's masquerading (cmdDel in plugins/main/bridge).
//
// So the package does not touch the device or its routes. Instead, it adds a routing table that sends the packets to
// the guest, and stops the kernel from treating the address as local.
//
// The guest has its own MAC, which is stored in the Nomad job. So the MAC stays the same even if the client reboots and
// recreates the namespace. This matters because the files that cloud-init has written refer to the MAC.
//
// # Connections from the namespace to the guest
//
// Probes and port forwarding connect from a link-local address on the bridge. The guest has no route for that address,
// so it sends its replies to its gateway. nftables redirects these replies to the namespace.
//
// All VM pods use the same link-local address, so packets with that address must not leave the pod. nftables drops
// them. nftables also drops packets from the guest if their source is not the pod's address.
//
// All state is in the kernel, so it survives restarts of the agent and of the VM.
package vmnet
