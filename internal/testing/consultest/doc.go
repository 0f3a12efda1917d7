// Package consultest runs a real Consul server for tests. The server can run in any network namespace, because tests
// reach it through a Unix socket.
package consultest
