// Package bridge creates the bridge device that connects the pods of a Nomad client. It gives the bridge one gateway
// address for each address block of the client. The standard CNI bridge plugin cannot do this, because it sets at most
// one IPv4 address on a bridge. So netbridge uses that plugin only to attach the pods.
package bridge
