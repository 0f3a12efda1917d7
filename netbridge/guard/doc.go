// Package guard protects the pod network from the machine's other firewall rules. Those rules could masquerade the
// source address of a pod, or drop forwarded packets. The package also drops overlay packets from machines that are not
// peers. It owns one nftables table. Outside this table, it only adds accept rules to the FORWARD chain of iptables, if
// that chain drops packets.
//
// To keep source addresses, the rule "snat to ip saddr" runs before all other source NAT. The rule translates the
// source address to itself. The kernel translates a connection only once, so later rules cannot masquerade it. An
// accept rule is not enough, because the chains of other tables would still run. The translation lasts as long as the
// connection, even if all rules are flushed. If a connection was masqueraded while the rules were missing, the package
// deletes its conntrack entry.
package guard
