// Package autoscale tests pools that the real Nomad Autoscaler grows and shrinks. Run make test-autoscale.
package autoscale
