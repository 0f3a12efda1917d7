// Package jobs sends the requests of the pods controller to Nomad. No other step has the client of Nomad.
package jobs
