// Package controller is the process that does the work for the whole pod network. It has three
// tasks:
//
//	collect   releases the addresses of removed nodes
//	export    registers the cluster's Services in Consul
//	import    makes services in Consul available as Services
//
// Several processes run, and one is the leader. The agents of the nodes do not depend on it.
//
// Each task compares the desired state with the actual state, and fixes the differences. It keeps no state on disk. If
// Consul or the API server may have lost data, the tasks delay deletions (see package removal).
package controller
