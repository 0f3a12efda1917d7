// Package autoscale measures how fast and how exactly a pool asks for clients. Run make bench-autoscale.
package autoscale
