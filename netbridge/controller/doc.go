// Package controller is the process that does the work for the whole pod network. It has three tasks:
//   - The collector releases the addresses of removed nodes.
//   - The exporter registers Kubernetes Services in Consul.
//   - The importer makes services of Consul and of Nomad's own registry available in Kubernetes.
//
// The controller can have several replicas, and one of them is the leader. The agents keep working while the controller
// is down.
//
// Each task compares the desired state with the actual state, and fixes the differences. It keeps no state on disk. If
// Consul or the API server may have lost data, the tasks delay deletions (see package removal).
package controller
