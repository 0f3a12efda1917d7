// Package bridge creates the bridge device that connects the pods of a Nomad client. It gives the bridge one gateway
// address for each address block of the client. The standard CNI bridge plugin only attaches the pods. That plugin sets
// at most one IPv4 address, so a second block would have no gateway.
package bridge
