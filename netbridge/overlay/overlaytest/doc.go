// Package overlaytest has test helpers for all overlay backends: a simulated host, sample peers and [overlay.Goal]
// values.
package overlaytest
