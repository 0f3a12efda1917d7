// Package resolver is the DNS server for the pods of a Nomad client. It forwards queries for the cluster's names to the
// cluster's DNS, for Consul's names to Consul, and for all other names to the machine's name servers. With
// [Zone.AllNames], the cluster's DNS takes the place of the machine's servers.
//
// It caches answers for their TTL, and keeps them for one more day. If no server answers in time, it returns the old
// answer (RFC 8767). If many pods ask the same question at once, it sends only one query.
//
// Each source address has a share of the open queries, the connections and the cache, and its own UDP socket. So a
// flood from one pod takes nothing that the others need.
//
// No server stands in for another. A name that its servers do not answer, and that is not in the cache, gets SERVFAIL.
// If that was api.dev.svc.cluster.local, so does the caller's query for api.dev, with which its search would go on.
package resolver
