// Package guard protects the pod network from the machine's other firewall rules. Those rules could masquerade the
// source address of a pod, or drop forwarded packets. The package also drops overlay packets from machines that are not
// peers. It owns one nftables table. Outside this table, it only adds accept rules to the FORWARD chain of iptables, if
// that chain drops packets.
//
// The kernel applies source NAT to a connection only once. So our first NAT rule is a translation that changes nothing
// ("snat to ip saddr"). After that, no other rule can masquerade the connection. A simple accept rule would not stop
// the rules of other tables.
package guard
