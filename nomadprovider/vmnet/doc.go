// Package vmnet lets the guest of a VM use the pod's IP address. The package works in the pod's network namespace.
// [Connect] joins the pod's network device and the VM's tap device with a bridge. A [Server] answers the guest's DHCP
// requests. [DialAddress] returns the address of the guest.
//
// # The device that CNI creates
//
// This device must keep its name, MAC, address and routes, even though only the guest uses the address:
//
//   - When a Nomad client restarts, Nomad asks CNI to check the device. If something is missing, Nomad recreates the
//     namespace while the VM is running (client/allocrunner/networking_cni.go).
//   - When the pod ends, CNI reads the device's address to delete the pod's NAT rules (cmdDel in plugins/main/bridge).
//
// So the device and the guest have the same address. Normally, the kernel would deliver packets for that address
// locally, and not to the guest. To prevent this, Connect deletes the address from the kernel's "local" routing table,
// and adds a separate routing table with a route to the guest.
//
// The guest has its own MAC, which is stored in the Nomad job. So the MAC stays the same even if the client reboots and
// recreates the namespace. This matters because the files that cloud-init has written refer to the MAC.
//
// # Connections from the agent to the guest
//
// For probes and port forwarding, the agent connects from a link-local address on the bridge. The guest has no route
// for that address, so it sends the replies to the default gateway, outside the pod. nftables intercepts the replies
// and delivers them to the agent.
//
// All VM pods use the same link-local address. So nftables allows that address only between the agent and the guest,
// never outside the pod. nftables also drops packets from the guest if their source is not the pod's address.
//
// All state is in the kernel, so it survives restarts of the agent and of the VM.
package vmnet
