// Package agent is the program that runs on each node. It claims the node's addresses in Consul,
// watches the records of the other nodes, and sets up the overlay device, routes and firewall
// rules. One goroutine makes all changes; watches, events and timers only wake it.
//
//	Consul --watch--> registry --list--> peers --goal--> overlay, guard
//	  claim <-- own blocks --> cniconf, ipam store <-- garbage collection <-- Nomad
//
// When the agent starts, it uses its saved list of peers until Consul answers. When it stops, it leaves the device,
// routes and rules in place, and the next agent reuses them. So a restart loses no packets.
package agent
