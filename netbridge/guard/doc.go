// Package guard protects the pod network from the machine's other firewall rules. Those rules could masquerade the
// source address of a pod, or drop forwarded packets. The package also drops overlay packets from machines that are not
// peers. It owns one nftables table. Outside this table, it only adds accept rules to the chains FORWARD and INPUT of
// iptables, if they drop packets.
//
// To prevent masquerading, we apply a source NAT that changes nothing: 10.0.0.5 becomes 10.0.0.5. The kernel applies
// source NAT only once per connection, so later masquerade rules have no effect. A simple accept rule would not stop
// the rules of other tables.
package guard
