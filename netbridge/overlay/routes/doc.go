// Package routes has what all backends share: the routes of the overlay, the
// address and the MTU of the device, and a watch for changes by other programs.
//
// The routes have the protocol number 76, which distinguishes them from other routes.
package routes
