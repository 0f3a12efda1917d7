// Package election elects one of several processes as the leader, with a Lease.
package election
