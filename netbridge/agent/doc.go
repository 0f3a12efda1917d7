// Package agent is the program that runs on each node. It claims the node's addresses in Consul,
// watches the records of the other nodes, and sets up the overlay device, routes and firewall
// rules. One goroutine makes all changes; watches, events and timers only wake it.
//
// Package registry reads the node records from Consul, and package peers selects the valid ones. From these, package
// overlay sets up the device and the routes, and package guard writes the firewall rules. On a Nomad client, package
// cniconf writes the node's address blocks to the CNI configuration, and package ipam stores the addresses of pods.
//
// When the agent starts, it uses its saved list of peers until Consul answers. When it stops, it leaves the device,
// routes and rules in place, and the next agent reuses them. So a restart loses no packets.
package agent
